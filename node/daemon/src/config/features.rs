//! Checks a configuration against the Cargo features of the build.

use crate::config::Config;
use crate::error::NodeError;
use crate::logs::LogConfig;
use crate::parts::Parts;

impl Parts {
    /// Refuses settings that need a missing part.
    pub(crate) fn check(self, config: &Config, logs: &LogConfig) -> Result<(), NodeError> {
        let dhow_ingress::Settings { trusted_proxies, proxy_protocol, hsts, access_log } = &config.ingress;
        let configures_ingress = !config.ingress_ports.is_empty()
            || !trusted_proxies.is_empty()
            || !proxy_protocol.is_empty()
            || hsts.is_some()
            || access_log.is_some();
        for (is_missing, setting, feature) in [
            (configures_ingress && !self.ingress, "an Ingress setting", "ingress"),
            (config.spans.counts().is_some() && !self.traces, "span export", "traces"),
            (logs.export.is_some() && !self.traces, "log export", "traces"),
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
    use crate::cluster::join::JoinedIdentity;
    use crate::logs::LogExport;
    use dhow_pki::Identity;

    const ALL: Parts = Parts { ingress: true, traces: true, proxy: true, toolbox: true };

    /// Returns the features without which a changed configuration is refused.
    fn needed(change: impl FnOnce(&mut Config, &mut LogConfig)) -> Vec<&'static str> {
        let identity = Identity { cert_pem: String::new(), key_pem: String::new() };
        let joined = JoinedIdentity { server: String::new(), ca_pem: String::new(), identity };
        let (mut config, mut logs) = (Config::new("n", joined, "", [127, 0, 0, 1].into()), LogConfig::default());
        change(&mut config, &mut logs);
        let builds =
            [ALL, Parts { ingress: false, ..ALL }, Parts { traces: false, ..ALL }, Parts { proxy: false, ..ALL }];
        let missing = |parts: Parts| match parts.check(&config, &logs).err()? {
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
        assert!(needed(|config, _| config.node_port_ip = Some(address.ip())).is_empty());
        assert_eq!(needed(|config, _| config.ingress_ports = [(80, 0)].into()), ["ingress"]);
        assert_eq!(needed(|config, _| config.ingress.trusted_proxies = ranges()), ["ingress"]);
        assert_eq!(needed(|config, _| config.ingress.proxy_protocol = ranges()), ["ingress"]);
        assert_eq!(needed(|config, _| config.ingress.hsts = "max-age=1".parse().ok()), ["ingress"]);
        assert_eq!(needed(|config, _| config.proxy_address = Some(address)), ["proxy"]);
        assert_eq!(needed(|config, _| config.spans = tracer), ["traces"]);
        assert_eq!(needed(|_, logs| logs.export = Some(LogExport { collector, buffer_bytes: 1 })), ["traces"]);
    }
}
