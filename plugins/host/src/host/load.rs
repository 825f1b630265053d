//! Loading of a plugin: reads, verifies, links and configures a component.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize},
};

use data_encoding::HEXLOWER;
use dunlin_plugin_services::{ClientTls, HttpClient, KeySets, PluginMetrics, RateLimiter};
use sha2::{Digest, Sha256};
use wasmtime::Engine;

use crate::{
    AclPlugin, AuthPlugin, BridgePlugin, Broker, ConnectorPlugin, FilterPlugin, GrantName, Grants,
    Limits, Manifest, Plugin, PluginClass, PluginSettings, RequestedLimits, cases,
    component::{LinkedComponent, compiler::Compiler, link, manifest::required_grants, schema},
    fault::{Fault, FaultKind, error_chain},
    instance::{
        InstanceFactory, World, call::Phase, context::PluginContext, effects::DiscardingBroker,
        hashing::HashingSemaphore, network::NetworkGrants, ticker::Ticker,
    },
    plugin::{
        acl::AclWorld,
        auth::AuthWorld,
        bridge::BridgeWorld,
        connector::ConnectorWorld,
        filter::FilterWorld,
        plugin_core::{ComponentInfo, PluginCore},
    },
    settings::read_file,
};

/// Maximum size of a component file.
pub const MAX_COMPONENT_BYTES: u64 = 64 << 20;

/// State shared by all plugins of a [`Host`](crate::Host).
pub(crate) struct Runtime {
    pub(crate) ticker: Arc<Ticker>,
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) hashing: Arc<HashingSemaphore>,
    pub(crate) compiler: Compiler,
    pub(crate) engine: Engine,
}

pub(crate) fn load(
    runtime: &Runtime,
    name: &str,
    settings: &PluginSettings,
) -> Result<Plugin, String> {
    let path = settings.path.display();
    let bytes = match settings.builtin {
        Some(builtin) => builtin.component(),
        None => read_file(&settings.path, MAX_COMPONENT_BYTES)?,
    };
    check_hash(&bytes, settings.sha256).map_err(|error| format!("{path}: {error}"))?;
    let linked = link(&runtime.engine, &runtime.compiler, &bytes)
        .map_err(|error| format!("{path}: {error}"))?;
    drop(bytes);
    let class = if settings.is_mapper && linked.can_map {
        PluginClass::Bridge
    } else {
        linked.class
    };
    let plugin = match class {
        PluginClass::Auth => {
            let uses_tcp = linked.imports.iter().any(|name| name == "tcp");
            let network = uses_tcp.then(|| NetworkGrants::new(settings));
            let core = build::<AuthWorld>(runtime, name, settings, linked)?;
            Plugin::Auth(Arc::new(AuthPlugin::new(core, network.transpose()?)))
        }
        PluginClass::Acl => {
            let core = build::<AclWorld>(runtime, name, settings, linked)?;
            Plugin::Acl(Arc::new(AclPlugin::new(core)))
        }
        PluginClass::Filter => {
            let uses_births = linked.imports.iter().any(|name| name == "sparkplug");
            let core = build::<FilterWorld>(runtime, name, settings, linked)?;
            let filter = FilterPlugin::new(core, settings, uses_births)
                .map_err(|error| format!("{path}: {error}"))?;
            Plugin::Filter(Arc::new(filter))
        }
        PluginClass::Bridge => {
            let core = build::<BridgeWorld>(runtime, name, settings, linked)?;
            Plugin::Bridge(Arc::new(BridgePlugin::new(core)))
        }
        PluginClass::Connector => {
            let network = NetworkGrants::new(settings)?;
            let core = build::<ConnectorWorld>(runtime, name, settings, linked)?;
            Plugin::Connector(Arc::new(ConnectorPlugin::new(core, network)))
        }
    };
    if let Some(path) = &settings.cases {
        cases::self_test(&plugin, path, settings.skips_expired_cases)?;
    }
    Ok(plugin)
}

fn build<W: World>(
    runtime: &Runtime,
    name: &str,
    settings: &PluginSettings,
    linked: LinkedComponent,
) -> Result<PluginCore<W>, String> {
    let path = settings.path.display();
    let limits = RequestedLimits::BEFORE_DESCRIBE.resolve(W::CLASS, &settings.limits)?;
    let (manifest, factory) = describe::<W>(runtime, name, &linked, &limits)
        .map_err(|error| format!("{path}: {error}"))?;
    check_grants(&linked.imports, &manifest, &settings.grants)
        .map_err(|error| format!("{path}: {error}"))?;
    let requested = if settings.builtin.is_some() && W::CLASS == PluginClass::Filter {
        manifest.limits.with_longest_deadline()
    } else {
        manifest.limits
    };
    let limits = requested.resolve(W::CLASS, &settings.limits);
    let limits = limits.map_err(|error| format!("{path}: {error}"))?;
    schema::check(manifest.schema.as_ref(), &settings.config)?;
    let mut context = new_context(runtime, name, W::CLASS, settings)?;
    if settings.is_shadow {
        context.broker = Arc::new(DiscardingBroker);
        context.hashing = Arc::new(HashingSemaphore::new(1));
    }
    let component = ComponentInfo {
        manifest,
        sha256: linked.sha256,
        was_compiled: linked.was_compiled,
        _code_in_use: linked.code_in_use,
    };
    let config = settings.config.to_string();
    PluginCore::new(
        Arc::clone(&runtime.ticker),
        Arc::new(context),
        limits,
        component,
        factory,
        config,
    )
    .map_err(|fault| format!("{path}: {}", cannot_start(W::CLASS, &fault, &limits)))
}

/// Creates a temporary instance to read the plugin's manifest.
///
/// # Errors
/// If an export is missing or has the wrong type, `describe` fails, or the manifest is invalid.
pub(crate) fn describe<W: World>(
    runtime: &Runtime,
    name: &str,
    linked: &LinkedComponent,
    limits: &Limits,
) -> Result<(Manifest, InstanceFactory<W>), String> {
    let mismatch = |error: wasmtime::Error| {
        format!(
            "an export doesn't match the world {}: {}",
            linked.class.world(),
            error_chain(&error)
        )
    };
    let factory = InstanceFactory::<W>::new(linked.instance_pre.clone()).map_err(mismatch)?;
    // The context contains no grants, because `describe` may not use anything that needs one.
    let context = new_context(runtime, name, linked.class, &PluginSettings::new(name))?;
    let context = Arc::new(context);
    let mut instance = factory
        .instantiate(&runtime.ticker, &context, Phase::Describing, limits)
        .map_err(|fault| cannot_start(linked.class, &fault, limits))?;
    let text = instance
        .describe(&runtime.ticker, limits)
        .map_err(|fault| format!("`describe` failed: {fault}"))?;
    Ok((Manifest::parse(linked.class, &text)?, factory))
}

fn cannot_start(class: PluginClass, fault: &Fault, limits: &Limits) -> String {
    match fault.kind {
        // A manifest cannot raise the limits of a connector.
        FaultKind::Memory if class == PluginClass::Connector => format!(
            "needs more memory than limits.memory ({} bytes): {}; raise it in the connector's settings",
            limits.memory_bytes, fault.message
        ),
        FaultKind::Memory => format!(
            "needs more memory than limits.memory ({} bytes): {}; raise it in the plugin's settings, or ask the author to \
             set limits.memory_bytes in the manifest",
            limits.memory_bytes, fault.message
        ),
        FaultKind::Deadline => format!(
            "startup and configuration took more than {:?}; to allow more, raise limits.deadline above that",
            limits.setup_timeout()
        ),
        _ => format!("cannot start: {}", fault.message),
    }
}

fn new_context(
    runtime: &Runtime,
    name: &str,
    class: PluginClass,
    settings: &PluginSettings,
) -> Result<PluginContext, String> {
    // Connectors get no shared HTTP client, because each of their instances has its own.
    let has_client = !settings.grants.http.is_empty() && class != PluginClass::Connector;
    let tls = if has_client || settings.fetches_keys() {
        https_configuration(settings)?
    } else {
        ClientTls::default()
    };
    let proxy = settings.proxy.as_ref();
    let http = has_client.then(|| HttpClient::new(&settings.grants.http, &tls, proxy));
    let http = http
        .transpose()
        .map_err(|error| format!("grants.http: {error}"))?;
    Ok(PluginContext {
        name: name.into(),
        class,
        log_limit: RateLimiter::default(),
        broker_limit: RateLimiter::default(),
        metrics: PluginMetrics::default(),
        http,
        key_sets: KeySets::new(&settings.key_sets, &tls, proxy)
            .map_err(|error| error.to_string())?,
        broker: Arc::clone(&runtime.broker),
        hashing: Arc::clone(&runtime.hashing),
        decision_cache_epoch: AtomicU64::new(0),
        memory_bytes: AtomicUsize::new(0),
    })
}

/// Returns the TLS configuration for the shared HTTP client and the key sets of a plugin.
fn https_configuration(settings: &PluginSettings) -> Result<ClientTls, String> {
    if settings.grants.tcp.is_empty() {
        return ClientTls::load(&settings.tls).map_err(|error| error.to_string());
    }
    // The name, pinned certificates and identity for a database would break the requests to other servers.
    let authorities = settings.tls.authorities.as_deref();
    ClientTls::with_more_roots_in(authorities).map_err(|error| error.to_string())
}

/// Checks that the manifest lists every grant that the imports require, and that the configuration
/// contains it.
fn check_grants(imports: &[String], manifest: &Manifest, grants: &Grants) -> Result<(), String> {
    for grant in required_grants(imports) {
        let name = grant.as_str();
        if !manifest.grants.contains(&grant) {
            return Err(format!(
                "imports {name}, but the manifest doesn't list it in `grants`; ask the author to \
                 add it"
            ));
        }
        let (granted, example) = match grant {
            GrantName::Random => (grants.random, "true"),
            GrantName::Crypto => (grants.crypto, "true"),
            GrantName::Broker => (grants.broker, "true"),
            GrantName::Http => (!grants.http.is_empty(), "[\"https://auth.example.com\"]"),
            GrantName::Tcp => (!grants.tcp.is_empty(), "[\"HOST:PORT\"]"),
        };
        if !granted {
            return Err(format!(
                "needs the grant {name}; if you trust the plugin with it, set grants.{name} = \
                 {example}"
            ));
        }
    }
    Ok(())
}

fn check_hash(bytes: &[u8], pinned: Option<[u8; 32]>) -> Result<(), String> {
    let actual: [u8; 32] = Sha256::digest(bytes).into();
    match pinned {
        Some(pinned) if pinned != actual => Err(format!(
            "SHA-256 is {}, but the configuration requires {}; if the file is correct, update \
             `sha256`",
            HEXLOWER.encode(&actual),
            HEXLOWER.encode(&pinned)
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(grants: &[GrantName]) -> Manifest {
        Manifest {
            name: "a".into(),
            version: "1".into(),
            grants: grants.into(),
            topics: Vec::new(),
            configures_topics: false,
            observed_topics: Vec::new(),
            checks_payloads: false,
            explains_drops: false,
            uses_client_topics: false,
            derives_messages: false,
            limits: RequestedLimits::default(),
            schema: None,
        }
    }

    #[test]
    fn only_the_settings_are_advised_for_the_memory_of_a_connector() {
        let fault = Fault::new(FaultKind::Memory, "too large");
        for &class in PluginClass::ALL {
            let advice = cannot_start(class, &fault, &Limits::for_class(class));
            assert_eq!(
                advice.contains("manifest"),
                class != PluginClass::Connector,
                "{advice}"
            );
        }
    }

    #[test]
    fn grants_must_be_in_manifest_and_configuration() {
        let imports = ["log", "clock", "http", "random"].map(String::from);
        let both = manifest(&[GrantName::Http, GrantName::Random]);
        let mut grants = Grants {
            random: true,
            ..Default::default()
        };
        let error = check_grants(&imports, &both, &grants).expect_err("no http");
        assert!(error.contains("grants.http"), "{error}");
        grants.http.push("https://a".into());
        assert_eq!(check_grants(&imports, &both, &grants), Ok(()));
        let one = manifest(&[GrantName::Http]);
        let error = check_grants(&imports, &one, &grants).expect_err("not asked for");
        assert!(
            error.contains("random") && error.contains("author"),
            "{error}"
        );
        let none = ["log", "metrics", "clock"].map(String::from);
        let nothing = Grants::default();
        assert_eq!(check_grants(&none, &manifest(&[]), &nothing), Ok(()));
    }
}
