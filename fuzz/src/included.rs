//! Private source files of other crates, compiled a second time here, with the few names that they import.
//!
//! This keeps the parsers out of those crates' public interfaces, and those crates' dependencies out of this one. The
//! unit tests in these files run here too.

#![allow(dead_code, unreachable_pub, reason = "the harnesses use only a part of each file")]

#[path = "../../runtime/image/src"]
pub(crate) mod image {
    pub(crate) mod archive;
    pub(crate) mod manifest;

    pub(crate) const IMAGE_BYTES_MAX: u64 = 256 << 20;
}

#[path = "../../lib/outbound/src"]
pub(crate) mod outbound {
    pub(crate) mod exchange;

    pub(crate) mod settings {
        pub(crate) use dhow_outbound::Settings;
    }

    pub(crate) mod stagger {
        pub(crate) use dhow_outbound::stagger;
    }
}

#[path = "../../lib/proxy/src"]
pub(crate) mod proxy {
    pub(crate) mod socks;

    pub(crate) enum Refusal {
        NotFound(String),
        Refused,
        Unreachable,
        Denied,
    }

    #[derive(Debug, PartialEq, Eq)]
    pub(crate) struct Target {
        pub(crate) host: String,
        pub(crate) port: u16,
    }
}

#[path = "../../net/quic/src"]
pub(crate) mod quic {
    pub(crate) mod error;
    pub(crate) mod header;
}

#[allow(unfulfilled_lint_expectations, reason = "the rule on pools applies only in the server's crate")]
#[path = "../../control/server/src/streams"]
pub(crate) mod server {
    pub(crate) mod spdy;
}
