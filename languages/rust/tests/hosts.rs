//! Declares the little that the files in `runtime` use of their crates, so that `../check` can lint them without a
//! registry. The test application compiles them in the real crates. `socket2.rs` is only a `use`.

#![allow(dead_code, reason = "the edits insert the calls")]

extern crate self as mio;
extern crate self as rustls;
extern crate self as webpki_root_certs;

use pki_types::CertificateDer;

#[path = "../runtime/appender.rs"]
mod appender;
#[path = "../runtime/signal.rs"]
mod signal;

include!("../runtime/blocking.rs");
include!("../runtime/home.rs");
include!("../runtime/hostname.rs");
include!("../runtime/roots.rs");
include!("../runtime/tempfile.rs");

mod pool {
    include!("../runtime/pool.rs");

    #[derive(PartialEq)]
    enum Mandatory {
        Mandatory,
    }

    struct Task {
        mandatory: Mandatory,
    }

    struct Handle;
    struct SpawnError;

    impl Task {
        fn run(self) {}
    }

    impl Handle {
        fn spawn(&self, _: impl Future<Output = ()> + Send + 'static) {}
    }
}

mod native_certs {
    include!("../runtime/native_certs.rs");

    #[derive(Default)]
    struct CertificateResult(Vec<u8>);

    fn load_pem_certs(_: &std::path::Path, _: &mut CertificateResult) {}
}

mod native_certs_0_7 {
    use crate::CertificateDer;

    include!("../runtime/native_certs_0_7.rs");

    fn load_pem_certs(_: &std::path::Path) -> std::io::Result<Vec<CertificateDer<'static>>> {
        Ok(Vec::new())
    }
}

const TLS_SERVER_ROOT_CERTS: &[CertificateDer<'static>] = &[];

enum Msg {
    Line(Vec<u8>),
    Shutdown,
}

mod pki_types {
    #[derive(Clone)]
    pub struct CertificateDer<'a>(&'a [u8]);

    impl pem::PemObject for CertificateDer<'_> {}

    pub mod pem {
        pub trait PemObject: Sized {
            fn pem_file_iter(_: &str) -> std::io::Result<std::iter::Empty<std::io::Result<Self>>> {
                Ok(std::iter::empty())
            }
        }
    }
}

mod net {
    pub use std::net::TcpStream;
}

mod task {
    pub fn unconstrained<F: Future>(future: F) -> impl Future<Output = F::Output> {
        future
    }
}

mod io {
    use std::io::Result;
    use std::task::{Context, Poll};

    pub struct Interest;

    impl Interest {
        pub const READABLE: Self = Self;
    }

    #[derive(Debug)]
    pub struct PollEvented<T>(T);

    impl<T> PollEvented<T> {
        pub fn new_with_interest(source: T, _: Interest) -> Result<Self> {
            Ok(Self(source))
        }

        pub fn registration(&self) -> &Self {
            self
        }

        pub fn poll_read_ready(&self, _: &mut Context<'_>) -> Poll<Result<()>> {
            Poll::Pending
        }
    }
}
