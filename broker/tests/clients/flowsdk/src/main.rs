//! Publishes and receives messages with QoS 0 to 2 over QUIC, with EMQX's flowsdk and MQTT 3.1.1 and 5.
//!
//! Arguments: address of the QUIC listener, and a PEM file with the trusted certificate. Prints `ok` on success.

use std::error::Error;

use flowsdk::mqtt_client::{
    MqttClientOptions, MqttMessage, TokioAsyncClientConfig, TokioAsyncMqttClient,
    TokioMqttEventHandler,
};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

struct Inbox(UnboundedSender<MqttMessage>);

#[async_trait::async_trait]
impl TokioMqttEventHandler for Inbox {
    async fn on_message_received(&mut self, message: &MqttMessage) {
        self.0.send(message.clone()).expect("the test is running");
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, address, certificate] = &arguments[..] else {
        return Err("expected an address and a certificate file".into());
    };
    let certificate = std::fs::read_to_string(certificate)?;
    for protocol_level in [4, 5] {
        exchange_messages(address, &certificate, protocol_level).await?;
    }
    println!("ok");
    Ok(())
}

async fn exchange_messages(
    address: &str,
    certificate: &str,
    protocol_level: u8,
) -> Result<(), Box<dyn Error>> {
    let options = MqttClientOptions::builder()
        .peer(format!("quic://{address}"))
        .client_id(format!("flowsdk-{protocol_level}"))
        .mqtt_version(protocol_level)
        .build();
    let config = TokioAsyncClientConfig::builder()
        .auto_reconnect(false)
        .quic_custom_root_ca_pem(certificate.to_owned())
        .build();
    let (sender, mut inbox) = unbounded_channel();
    let client = TokioAsyncMqttClient::new(options, Box::new(Inbox(sender)), config).await?;
    assert!(client.connect_sync().await?.is_success());
    assert!(client.subscribe_sync("flow/#", 2).await?.is_success());
    for qos in 0..=2 {
        // The payload needs many datagrams.
        let (topic, payload) = (format!("flow/{qos}"), vec![qos; 20_000]);
        let published = client.publish_sync(&topic, &payload, qos, false).await?;
        assert!(published.is_success(), "{published:?}");
        let message = inbox.recv().await.ok_or("the client has stopped")?;
        assert_eq!((message.topic_name, message.qos), (topic, qos));
        assert!(message.payload == payload);
    }
    client.disconnect_sync().await?;
    Ok(client.shutdown().await?)
}
