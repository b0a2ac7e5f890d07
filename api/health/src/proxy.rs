//! The errors that the proxy produces itself. The text of the response is also the label `reason` of their metrics, which
//! released agents write too, so it never changes.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyFault {
    /// One client has sent more than its route allows.
    RateLimited,
    /// The route does not allow the client's address.
    AddressDenied,
    Unreachable,
    /// The endpoint exceeded the route's timeout.
    Late,
    /// The endpoint closed the connection, or spoke another protocol.
    Broken,
}

impl ProxyFault {
    const ALL: [Self; 5] = [Self::RateLimited, Self::AddressDenied, Self::Unreachable, Self::Late, Self::Broken];

    /// Returns the body of the response.
    pub fn page(self) -> &'static str {
        match self {
            Self::RateLimited => "your address has exceeded this route's limits\n",
            Self::AddressDenied => "your address is not allowed\n",
            Self::Unreachable => "no endpoint is reachable\n",
            Self::Late => "the endpoint did not respond in time\n",
            Self::Broken => "the endpoint did not respond\n",
        }
    }

    pub fn label(self) -> &'static str {
        self.page().trim_end()
    }

    /// Whether the proxy rejected one client, as its route demands.
    pub fn is_rejection(self) -> bool {
        matches!(self, Self::RateLimited | Self::AddressDenied)
    }

    pub fn of_label(reason: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.label() == reason)
    }
}
