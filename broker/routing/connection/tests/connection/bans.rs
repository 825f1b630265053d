//! Bans that can be recognized only after the client was authenticated.

use std::sync::Arc;

use dunlin_auth::{
    AccessPolicy, Authenticator, AuthenticatorOutcome, BoxFuture, ConnectRequest, Denial, Grant,
};
use dunlin_connection::{Admissions, Ban, BanTarget, ConnectionLimits};
use dunlin_time::WallTime;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::LocalSet;

use crate::broker::{Broker, read};

/// Authenticator that accepts all clients without a password, and adds the contained ban during the next authentication.
#[derive(Default)]
struct BanningAuthenticator(Mutex<Option<(Arc<Admissions>, BanTarget)>>);

impl Authenticator for BanningAuthenticator {
    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        if let Some((admissions, target)) = self.0.lock().take() {
            ban(&admissions, target);
        }
        if request.password.is_some() {
            return Box::pin(async { AuthenticatorOutcome::Denied(Denial::BadCredentials) });
        }
        let grant = Grant::for_user(request.username.clone());
        Box::pin(async { AuthenticatorOutcome::Granted(grant) })
    }
}

pub fn ban(admissions: &Admissions, target: BanTarget) {
    let ban = Ban {
        until: None,
        reason: "it is broken".into(),
        operator: None,
        tenant: None,
        updated_at: WallTime(0),
        version: 0,
    };
    admissions.bans().add(target, ban, None).unwrap();
}

/// Connects client `a` as user `ada` and returns the return code of CONNACK.
async fn connect(broker: &Broker) -> u8 {
    let mut stream = TcpStream::connect(broker.address).await.unwrap();
    let connect = b"\x10\x12\0\x04MQTT\x04\x82\0\0\0\x01a\0\x03ada";
    stream.write_all(connect).await.unwrap();
    read(&mut stream, 4).await[3]
}

#[tokio::test]
async fn a_client_id_ban_applies_if_the_username_is_the_client_id() {
    let test = async {
        let access =
            AccessPolicy::allow_all().with_authenticator(Arc::new(BanningAuthenticator::default()));
        let broker = Broker::with_access(access);
        broker.context.limits.store(Arc::new(ConnectionLimits {
            client_id_from_username: true,
            ..ConnectionLimits::default()
        }));
        assert_eq!(connect(&broker).await, 0);
        ban(&broker.admissions, BanTarget::Client("ada".into()));
        assert_eq!(connect(&broker).await, 5);
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn a_client_banned_during_authentication_is_refused() {
    let test = async {
        let slow = Arc::new(BanningAuthenticator::default());
        let broker =
            Broker::with_access(AccessPolicy::allow_all().with_authenticator(slow.clone()));
        assert_eq!(connect(&broker).await, 0);
        let target = BanTarget::User("ada".into());
        *slow.0.lock() = Some((broker.admissions.clone(), target));
        assert_eq!(connect(&broker).await, 5);
    };
    LocalSet::new().run_until(test).await;
}

pub fn filter(text: &str) -> BanTarget {
    BanTarget::parse("filter", text).unwrap()
}

#[tokio::test]
async fn a_filter_on_the_address_applies_before_authentication_and_one_on_the_user_after_it() {
    let test = async {
        for (text, is_authenticated) in [("address=127.0.0.0/8", false), ("user_pattern=a*", true)]
        {
            let witness = Arc::new(BanningAuthenticator::default());
            let access = AccessPolicy::allow_all().with_authenticator(witness.clone());
            let broker = Broker::with_access(access);
            ban(&broker.admissions, filter(text));
            *witness.0.lock() = Some((broker.admissions.clone(), filter("user=eve")));
            assert_eq!(connect(&broker).await, 5);
            assert_eq!(witness.0.lock().is_none(), is_authenticated, "{text}");
        }
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn a_filter_ignores_a_client_id_that_the_user_name_replaces() {
    let test = async {
        let access =
            AccessPolicy::allow_all().with_authenticator(Arc::new(BanningAuthenticator::default()));
        let broker = Broker::with_access(access);
        broker.context.limits.store(Arc::new(ConnectionLimits {
            client_id_from_username: true,
            ..ConnectionLimits::default()
        }));
        ban(&broker.admissions, filter("client_id=?"));
        assert_eq!(connect(&broker).await, 0);
        ban(&broker.admissions, filter("client_id=ad?"));
        assert_eq!(connect(&broker).await, 5);
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn no_filter_applies_to_the_admin_address() {
    let test = async {
        let broker = Broker::with_access(AccessPolicy::allow_all());
        ban(&broker.admissions, filter("client_id=*"));
        assert_eq!(connect(&broker).await, 5);
        broker.context.limits.store(Arc::new(ConnectionLimits {
            always_assign_client_id: true,
            ..ConnectionLimits::default()
        }));
        assert_eq!(connect(&broker).await, 0);
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn a_wrong_password_is_not_revealed_after_a_ban() {
    let test = async {
        for target in [
            BanTarget::Address([127, 0, 0, 1].into()),
            filter("user_pattern=a*"),
        ] {
            let slow = Arc::new(BanningAuthenticator::default());
            let broker =
                Broker::with_access(AccessPolicy::allow_all().with_authenticator(slow.clone()));
            *slow.0.lock() = Some((broker.admissions.clone(), target));
            let mut stream = TcpStream::connect(broker.address).await.unwrap();
            let connect = b"\x10\x16\0\x04MQTT\x05\xC2\0\0\0\0\x01a\0\x03ada\0\x01x";
            stream.write_all(connect).await.unwrap();
            assert_eq!(read(&mut stream, 4).await[3], 0x8A);
        }
    };
    LocalSet::new().run_until(test).await;
}
