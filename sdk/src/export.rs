//! Macros that export a plugin as a WebAssembly component.
//!
//! In native builds, they only check that the type implements the required traits. A crate can
//! export only one plugin, because the names of the exported functions are fixed.

/// Exports a type that implements [`Acl`](crate::Acl) as an `acl-plugin`.
#[macro_export]
macro_rules! acl {
    ($plugin:ty) => {
        $crate::__export!(
            $plugin,
            Acl,
            acl,
            __export_dunlin_plugin_acl_0_1_0_cabi,
            ACL_PLUGIN
        );
    };
}

/// Exports a type that implements [`Auth`](crate::Auth) as an `auth-plugin`.
#[macro_export]
macro_rules! auth {
    ($plugin:ty) => {
        $crate::__export!(
            $plugin,
            Auth,
            auth,
            __export_dunlin_plugin_auth_0_1_0_cabi,
            AUTH_PLUGIN
        );
    };
}

/// Exports a type that implements [`Bridge`](crate::Bridge) as a `bridge-plugin`.
#[macro_export]
macro_rules! bridge {
    ($plugin:ty) => {
        $crate::__export!(
            $plugin,
            Bridge,
            bridge,
            __export_dunlin_plugin_bridge_0_1_0_cabi,
            BRIDGE_PLUGIN
        );
    };
}

/// Exports a type that implements [`Connector`](crate::Connector) as a `connector-plugin`.
#[macro_export]
macro_rules! connector {
    ($plugin:ty) => {
        $crate::__export!(
            $plugin,
            Connector,
            connector,
            __export_dunlin_plugin_connector_0_1_0_cabi,
            CONNECTOR_PLUGIN
        );
    };
}

/// Exports a type that implements [`Filter`](crate::Filter) as a `filter-plugin`.
#[macro_export]
macro_rules! filter {
    ($plugin:ty) => {
        $crate::__export!(
            $plugin,
            Filter,
            filter,
            __export_dunlin_plugin_filter_0_1_0_cabi,
            FILTER_PLUGIN
        );
    };
}

/// Exports a type that implements [`Filter`](crate::Filter) and [`Bridge`](crate::Bridge) as a
/// `filter-bridge-plugin`. The broker uses it as a filter, unless the configuration names it in a
/// `map` setting.
#[macro_export]
macro_rules! filter_bridge {
    ($plugin:ty) => {
        const _: fn() = || {
            fn implements<P: $crate::Bridge>() {}
            implements::<$plugin>();
        };

        $crate::__export!(
            $plugin,
            Filter,
            filter,
            __export_dunlin_plugin_filter_0_1_0_cabi,
            FILTER_BRIDGE_PLUGIN,
            type Mapper = $crate::guest::Bridge<Exported>;
            $crate::__export_dunlin_plugin_bridge_0_1_0_cabi!(
                Mapper with_types_in $crate::guest::bindings::exports::dunlin::plugin::bridge
            );
        );
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __export {
    ($plugin:ty, $trait:ident, $interface:ident, $cabi:ident, $world:ident $(, $($more:tt)+)?) => {
        const _: fn() = || {
            fn implements<P: $crate::$trait>() {}
            implements::<$plugin>();
        };

        #[cfg(target_arch = "wasm32")]
        const _: () = {
            ::std::thread_local! {
                static INSTANCE: ::std::cell::RefCell<::std::option::Option<$plugin>> =
                    const { ::std::cell::RefCell::new(::std::option::Option::None) };
            }

            // Private, because the plugin type may be private.
            struct Exported;

            impl $crate::guest::Holder for Exported {
                type Plugin = $plugin;

                fn with<R>(work: impl FnOnce(&mut Option<$plugin>) -> R) -> R {
                    INSTANCE.with_borrow_mut(work)
                }
            }

            // Tells the linker which world the component implements.
            #[unsafe(link_section = "component-type:dunlin-sdk")]
            static COMPONENT_TYPE: [u8; $crate::guest::$world.len()] = *$crate::guest::$world;

            type Guest = $crate::guest::$trait<Exported>;
            $crate::__export_dunlin_plugin_plugin_0_1_0_cabi!(
                Guest with_types_in $crate::guest::bindings::exports::dunlin::plugin::plugin
            );
            $crate::$cabi!(
                Guest with_types_in $crate::guest::bindings::exports::dunlin::plugin::$interface
            );
            $($($more)+)?
        };
    };
}
