//! `tenants`: quotas and usage of each tenant, and the deletion of its data.

pub mod delete;
mod erase;

use dunlin_api::merge::merge_neighbours;
use dunlin_api::tenants::Tenants;

use crate::call::Call;
use crate::http::reply::Answer;
use crate::peers::replies::NodeReplies;
use crate::tenant_state;

pub async fn list(call: &Call) -> Answer<Tenants> {
    let mut tenants = tenant_state::all(&call.admin);
    if let Some(own) = &call.caller.tenant {
        tenants.retain(|tenant| tenant.name == *own);
    }
    Ok(Tenants {
        tenants,
        missing: Vec::new(),
    })
}

pub fn merge(answers: NodeReplies) -> Answer<Tenants> {
    let (mut tenants, missing) = answers.join(|part: Tenants| part.tenants)?;
    tenants.sort_by(|one, other| one.name.cmp(&other.name));
    merge_neighbours(&mut tenants, |one, other| one.name == other.name);
    Ok(Tenants { tenants, missing })
}
