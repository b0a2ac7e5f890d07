//! Stands in for the channel to tracing-appender's thread, and writes each line at once.

use crate::Msg;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};

#[derive(Clone)]
pub(crate) struct Direct(Arc<Mutex<dyn Write + Send>>);

impl Direct {
    pub(crate) fn new(writer: impl Write + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(writer)))
    }

    pub(crate) fn send(&self, message: Msg) -> io::Result<()> {
        let Msg::Line(line) = message else { return Ok(()) };
        // The writer itself may log.
        let mut writer = self.0.try_lock().map_err(|_| io::ErrorKind::WouldBlock)?;
        writer.write_all(&line).and_then(|()| writer.flush())
    }

    pub(crate) fn try_send(&self, message: Msg) -> io::Result<()> {
        self.send(message)
    }
}

impl std::fmt::Debug for Direct {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Direct")
    }
}
