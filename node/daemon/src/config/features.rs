//! Checks a configuration against the Cargo features of the build.

use crate::config::settings::Settings;
use crate::error::NodeError;
use crate::parts::Parts;

impl Parts {
    /// Refuses settings that need a missing part.
    pub(crate) fn check(self, config: &Settings) -> Result<(), NodeError> {
        let dhow_ingress::Settings { trusted_proxies, proxy_protocol, hsts, access_log } = &config.ingress;
        let configures_ingress = !config.ingress_ports.is_empty()
            || !trusted_proxies.is_empty()
            || !proxy_protocol.is_empty()
            || hsts.is_some()
            || access_log.is_some();
        for (is_missing, setting, feature) in [
            (configures_ingress && !self.ingress, "an Ingress setting", "ingress"),
            (config.spans.counts().is_some() && !self.traces, "span export", "traces"),
            (config.logs.export.is_some() && !self.traces, "log export", "traces"),
            (config.proxy_address.is_some() && !self.proxy, "the local proxy", "proxy"),
        ] {
            if is_missing {
                return Err(NodeError::MissingFeature { setting, feature });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::LogExport;

    const ALL: Parts = Parts { ingress: true, traces: true, proxy: true, toolbox: true };

    /// Returns the features without which a changed configuration is refused.
    fn needed(change: impl FnOnce(&mut Settings)) -> Vec<&'static str> {
        let mut config = Settings::new("".into());
        change(&mut config);
        let builds =
            [ALL, Parts { ingress: false, ..ALL }, Parts { traces: false, ..ALL }, Parts { proxy: false, ..ALL }];
        let missing = |parts: Parts| match parts.check(&config).err()? {
            NodeError::MissingFeature { feature, .. } => Some(feature),
            other => panic!("{other}"),
        };
        builds.into_iter().filter_map(missing).collect()
    }

    #[tokio::test]
    async fn a_setting_for_a_missing_part_is_refused() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let collector = dhow_spans::Settings::read(Some(&format!("http://{address}")), |_| None).unwrap().unwrap();
        let (tracer, _exporter) = dhow_spans::Exporter::start(collector.clone());
        let ranges = || vec!["10.0.0.0/8".parse().unwrap()];
        assert!(needed(|config| config.metrics_address = Some(address)).is_empty());
        assert_eq!(needed(|config| config.ingress_ports = [(80, 0)].into()), ["ingress"]);
        assert_eq!(needed(|config| config.ingress.trusted_proxies = ranges()), ["ingress"]);
        assert_eq!(needed(|config| config.ingress.proxy_protocol = ranges()), ["ingress"]);
        assert_eq!(needed(|config| config.ingress.hsts = "max-age=1".parse().ok()), ["ingress"]);
        assert_eq!(needed(|config| config.proxy_address = Some(address)), ["proxy"]);
        assert_eq!(needed(|config| config.spans = tracer), ["traces"]);
        assert_eq!(needed(|config| config.logs.export = Some(LogExport { collector, buffer_bytes: 1 })), ["traces"]);
    }
}
