//! Inspection of a component without loading it as a plugin.

use crate::{
    GrantName, Host, LimitSettings, LoadError, Manifest, PluginClass, RequestedLimits,
    component::{link, manifest::required_grants},
    host::load::{Runtime, describe},
    plugin::{
        acl::AclWorld, auth::AuthWorld, bridge::BridgeWorld, connector::ConnectorWorld,
        filter::FilterWorld,
    },
};

/// Properties of a component, as shown by `dunlin plugin check`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Inspection {
    /// Class of the plugin. A filter that can also serve as a bridge plugin has the class of a
    /// filter.
    pub class: PluginClass,
    /// Name of the WIT world that the component implements.
    pub world: &'static str,
    /// Imported interfaces of the plugin API, in the order of the component. `wasi` stands for all
    /// interfaces of WASI.
    pub imports: Vec<String>,
    /// Grants that the imports require. The component can only be loaded if its manifest lists all
    /// of them.
    pub required_grants: Vec<GrantName>,
    /// Manifest returned by the component's `describe`.
    pub manifest: Manifest,
    /// SHA-256 of the component.
    pub sha256: [u8; 32],
    /// Size of the component in bytes.
    pub bytes: usize,
}

/// Compiles and links a component and calls its `describe`. Doesn't configure it or grant anything.
///
/// # Errors
/// If the component is not a valid plugin.
pub fn inspect(host: &Host, bytes: &[u8]) -> Result<Inspection, LoadError> {
    inspect_component(&host.0, bytes).map_err(|message| LoadError {
        plugin: "under inspection".into(),
        message,
    })
}

fn inspect_component(runtime: &Runtime, bytes: &[u8]) -> Result<Inspection, String> {
    let linked = link(&runtime.engine, &runtime.compiler, bytes)?;
    let limits =
        RequestedLimits::BEFORE_DESCRIBE.resolve(linked.class, &LimitSettings::default())?;
    let name = "check";
    let manifest = match linked.class {
        PluginClass::Auth => describe::<AuthWorld>(runtime, name, &linked, &limits)?.0,
        PluginClass::Acl => describe::<AclWorld>(runtime, name, &linked, &limits)?.0,
        PluginClass::Filter => describe::<FilterWorld>(runtime, name, &linked, &limits)?.0,
        PluginClass::Bridge => describe::<BridgeWorld>(runtime, name, &linked, &limits)?.0,
        PluginClass::Connector => describe::<ConnectorWorld>(runtime, name, &linked, &limits)?.0,
    };
    Ok(Inspection {
        class: linked.class,
        world: match linked.class {
            PluginClass::Filter if linked.can_map => "filter-bridge-plugin",
            class => class.world(),
        },
        required_grants: required_grants(&linked.imports).collect(),
        imports: linked.imports,
        manifest,
        sha256: linked.sha256,
        bytes: bytes.len(),
    })
}
