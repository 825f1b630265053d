//! State that the host keeps for each instance of a plugin.

use std::{collections::VecDeque, sync::Arc};

use dunlin_auth::{CertificateDetails, ConnectRequest, ServiceFailure};
use dunlin_plugin_services::{Response, TokenError};

use crate::instance::{
    batch_metadata::BatchMetadata,
    call::{Phase, PluginCall},
    context::PluginContext,
    effects::PendingBrokerRequests,
    handles::Handles,
    memory::MemoryLimiter,
    network::Network,
    output::Output,
    service_failure::Contact,
    sparkplug_payloads::SparkplugPayloads,
};

/// Host state of an instance, stored in its wasmtime store.
pub(crate) struct InstanceState {
    pub(crate) context: Arc<PluginContext>,
    pub(crate) call: PluginCall,
    pub(crate) memory: MemoryLimiter,
    /// Messages to publish and clients to disconnect for the plugin after its call has succeeded.
    pub(crate) effects: PendingBrokerRequests,
    /// HTTP responses from a test case, which the plugin receives instead of responses from the
    /// network.
    pub(crate) recorded_responses: Option<VecDeque<Response>>,
    /// Network of a connector, or of an auth plugin with the grant `tcp`. `None` for other plugins,
    /// and while a plugin is configured or checked.
    pub(crate) network: Option<Network>,
    /// Metadata of the messages in the running call of `deliver`. Empty in all other calls.
    pub(crate) batch_metadata: BatchMetadata,
    /// Client certificate in the latest request to an auth plugin.
    pub(crate) certificate: Option<Arc<CertificateDetails>>,
    /// Sparkplug payloads in the running call. Empty between calls.
    pub(crate) sparkplug: SparkplugPayloads,
    /// Reason why `crypto.verify-token` has refused the last token. `None` if it has accepted it.
    pub(crate) token_refusal: Option<TokenError>,
    /// Reason why the last HTTP request of an auth plugin was not judged. `None` if it was.
    pub(crate) service_failure: Option<ServiceFailure>,
    /// Whether an auth plugin has reached its service in the running call.
    pub(crate) contact: Contact,
    pub(crate) handles: Handles,
    pub(crate) output: Output,
}

impl InstanceState {
    pub(crate) fn new(context: Arc<PluginContext>, phase: Phase, memory_limit: usize) -> Self {
        InstanceState {
            call: PluginCall::new(phase, context.class),
            memory: MemoryLimiter::new(Arc::clone(&context), memory_limit),
            context,
            effects: PendingBrokerRequests::default(),
            recorded_responses: None,
            network: None,
            batch_metadata: BatchMetadata::default(),
            sparkplug: SparkplugPayloads::default(),
            certificate: None,
            token_refusal: None,
            service_failure: None,
            contact: Contact::Unused,
            handles: Handles::new(),
            output: Output::default(),
        }
    }

    /// Logs the unfinished lines of the plugin's output. Call it after each plugin call, also after a failed one.
    pub(crate) fn flush_output(&mut self) {
        self.output.flush(&self.context);
    }

    /// Makes the certificate of a request available to the plugin, in place of that of the previous request.
    pub(crate) fn provide_certificate(&mut self, request: &ConnectRequest) {
        let certificate = request.peer.certificate.as_ref();
        self.certificate = certificate.and_then(|certificate| certificate.details.clone());
    }
}
