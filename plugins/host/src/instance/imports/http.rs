//! Import `http`: requests to the origins in the plugin's grants.

use dunlin_plugin_services::{HttpError, Request as Outgoing, Response as Incoming};

use crate::{
    bindings::dunlin::plugin::http::{Error, Host, Request, Response},
    instance::{
        network::NO_NETWORK,
        service_failure::{self, Contact},
        state::InstanceState,
    },
};

impl Host for InstanceState {
    fn send(&mut self, request: Request) -> wasmtime::Result<Result<Response, Error>> {
        self.call.check_serving()?;
        if self.call.is_connector() && self.network.is_none() {
            return Err(NO_NETWORK.into());
        }
        let response = self.send_or_replay_request(request);
        self.call.check_deadline()?;
        if self.call.is_auth() {
            self.service_failure = service_failure::of_response(&response);
            self.contact = Contact::of_response(&response);
        }
        Ok(match response {
            Ok(Incoming {
                status,
                headers,
                body,
            }) => Ok(Response {
                status,
                headers,
                body,
            }),
            Err(HttpError::NotGranted(what)) => Err(Error::NotGranted(what)),
            Err(HttpError::TimedOut) => Err(Error::TimedOut),
            Err(HttpError::Failed(why)) => Err(Error::Failed(why)),
        })
    }
}

impl InstanceState {
    fn send_or_replay_request(&mut self, request: Request) -> Result<Incoming, HttpError> {
        if let Some(recorded) = &mut self.recorded_responses
            && !self.call.is_connector()
        {
            let next = recorded.pop_front();
            return next.ok_or_else(|| {
                HttpError::Failed("the test case has no more HTTP responses".into())
            });
        }
        let deadline = self.call.network_deadline(request.timeout_ms);
        let outgoing = Outgoing {
            method: request.method,
            url: request.url,
            headers: request.headers,
            body: request.body,
        };
        match (&self.context.http, &mut self.network) {
            (Some(client), _) if self.call.is_auth() => client.send_login(&outgoing, deadline),
            (Some(client), _) => client.send(&outgoing, deadline),
            (None, Some(network)) => network.send_http(&outgoing, deadline),
            (None, None) => Err(HttpError::NotGranted(outgoing.url)),
        }
    }
}
