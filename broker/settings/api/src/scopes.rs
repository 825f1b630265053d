//! Operations of the scoped roles. A scoped role may call these, and nothing else.

use crate::operation::Contract;
use crate::{access, bans, clients, messages, operations, sign_in, user_transfer};

/// Operations of each scoped role, by the name of the role. The handlers check the `topics` of the token.
const SCOPES: [(&str, &[Contract]); 3] = [
    ("publish", &[messages::PUBLISH.contract]),
    (
        "users",
        &[
            access::STATUS.contract,
            access::USERS.contract,
            access::SHOW_USER.contract,
            access::CREATE_USER.contract,
            access::SET_PASSWORD.contract,
            access::CHANGE_USER.contract,
            access::DELETE_USER.contract,
            access::RULES.contract,
            access::CREATE_RULE.contract,
            access::DELETE_RULE.contract,
            user_transfer::READ_FILE.contract,
            user_transfer::HASH.contract,
            user_transfer::CHECK.contract,
            user_transfer::IMPORT.contract,
            user_transfer::DELETE.contract,
        ],
    ),
    (
        "clients",
        &[
            clients::LIST.contract,
            clients::SHOW.contract,
            clients::SHOW_BY_QUERY.contract,
            clients::DISCONNECT.contract,
            clients::DISCONNECT_MATCHING.contract,
            clients::DISCONNECT_BY_QUERY.contract,
            bans::LIST.contract,
            bans::ADD.contract,
            bans::ADD_MATCHING.contract,
            bans::LIFT.contract,
            bans::LIFT_MATCHING.contract,
        ],
    ),
];

/// Operations of all scoped roles.
const COMMON: &[Contract] = &[sign_in::ME.contract, operations::OPENAPI.contract];

/// Returns the names of the scoped roles that may call an operation.
pub fn roles_for(contract: &Contract) -> Vec<&'static str> {
    let is_same = |other: &Contract| other.id == contract.id;
    let allowed = SCOPES
        .into_iter()
        .filter(|(_, own)| own.iter().chain(COMMON).any(is_same));
    allowed.map(|(role, _)| role).collect()
}
