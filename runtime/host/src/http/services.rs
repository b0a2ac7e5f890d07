//! Gives host services access to a guest's outgoing HTTP.

use super::{Outgoing, TRACE};

impl Outgoing {
    /// The container's client, for requests that belong to no single instance.
    pub fn without_trace(&self) -> Self {
        Self::new(self.client.clone())
    }

    /// Sends a request to an address from the Pod's configuration, which `allowed_outbound_hosts` need not cover.
    pub fn send_configured(
        &self,
        mut request: http::Request<super::WasiBody>,
    ) -> impl Future<Output = Result<http::Response<super::WasiBody>, super::Error>> + Send + use<> {
        if !request.headers().contains_key(&TRACE[0]) {
            request.headers_mut().extend(self.trace.iter().cloned());
        }
        let client = self.client.clone();
        let options = super::RequestOptions::default();
        async move {
            let to = super::Destination::of(&request)?;
            let sent = match client.dialer.net.governed(&to.host, to.port) {
                Some(service) => Box::pin(super::governed::send(&client, &to, service, request, &options)).await,
                None => super::attempt(&client, &to, request, &options, &mut super::Way::default()).await,
            };
            Ok(sent?.0)
        }
    }

    /// The span that outgoing requests name as their parent.
    pub fn parent_span(&self) -> Option<dhow_spans::Context> {
        dhow_spans::Context::parse(self.trace.first()?.1.to_str().ok()?)
    }

    /// Replaces that span with another of the same trace.
    pub fn set_parent_span(&mut self, span: dhow_spans::Context) {
        if let (Some(first), Ok(value)) = (self.trace.first_mut(), span.to_string().try_into()) {
            *first = (TRACE[0].clone(), value);
        }
    }

    /// The trace's `tracestate` header.
    pub fn trace_state(&self) -> Option<&str> {
        self.trace.get(1)?.1.to_str().ok()
    }
}
