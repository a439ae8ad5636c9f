//! The settings of continuous backup.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use backup::stores::StoreSettings;
use gocompat::GoDuration;
use uploader::Continuous;

use super::Storage;
use super::layers::Layers;

impl Layers<'_> {
    /// Returns the settings of continuous backup, if it is enabled.
    pub(super) fn continuous(
        &self,
        interval: Option<Duration>,
        destinations: &[Storage],
        warnings: &mut Vec<String>,
    ) -> Result<Option<Continuous>> {
        let values = &self.values;
        let flush_interval = values.continuous_flush_interval.get();
        let retain = GoDuration::parse_with_days(values.continuous_retain.get());
        let retain = retain.context("continuous.retain")?.to_std();
        if !Continuous::FLUSH_INTERVALS.contains(&flush_interval) {
            bail!(
                "continuous.flush_interval: {} is out of range: must be from {} to {}",
                GoDuration::from(flush_interval),
                GoDuration::from(*Continuous::FLUSH_INTERVALS.start()),
                GoDuration::from(*Continuous::FLUSH_INTERVALS.end()),
            );
        }
        if retain.is_zero() {
            bail!("continuous.retain must be above 0s");
        }
        if !values.continuous_enabled.get() {
            let is_rule =
                |path: &str| path.starts_with("continuous.") && !path.ends_with("enabled");
            let ignored = self.first_key(|path, _| is_rule(path));
            warnings
                .extend(ignored.map(|key| format!("ignoring {key}: continuous.enabled is false")));
            return Ok(None);
        }
        interval.context("continuous.enabled requires a snapshot.interval above 0: with -interval=0 the agent exits after one snapshot")?;
        let has_static_name = |storage: &Storage| matches!(&storage.destination, StoreSettings::S3(s3) if !s3.static_snapshot_name.is_empty());
        if destinations.iter().any(has_static_name) {
            bail!(
                "continuous.enabled can't be combined with aws_storage.s3_static_snapshot_name: changes need the earlier snapshots"
            );
        }
        Ok(Some(Continuous { flush_interval, retain, ..Continuous::default() }))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolve;
    use super::*;

    #[test]
    fn flags_and_keys_enable_it() {
        let read = |args, files| resolve(args, files, &[]).unwrap();
        assert_eq!(read(&[], "{}").continuous, None);
        assert_eq!(read(&["-continuous"], "{}").continuous, Some(Continuous::default()));
        let files = r#"{"continuous": {"enabled": true, "flush_interval": "1m", "retain": "1h"}}"#;
        let (flush_interval, retain) = (Duration::from_millis(100), Duration::from_secs(3600));
        let settings = read(&["-flush-interval=100ms"], files);
        assert_eq!(
            settings.continuous,
            Some(Continuous { flush_interval, retain, ..Continuous::default() })
        );
        let warnings = read(&["-continuous-retain=1h"], "{}").warnings;
        assert_eq!(warnings, ["ignoring continuous.retain: continuous.enabled is false"]);
    }

    #[test]
    fn invalid_settings_name_their_cause() {
        for (args, cause) in [
            ("-flush-interval=99ms", "99ms is out of range: must be from 100ms to 1h0m0s"),
            ("-flush-interval=2h", "2h0m0s is out of range"),
            ("-continuous-retain=0", "continuous.retain must be above 0s"),
            ("-interval=0", "requires a snapshot.interval above 0"),
            ("-aws-s3-bucket=b -aws-s3-static-snapshot-name=s", "s3_static_snapshot_name"),
        ] {
            let args = Vec::from_iter(args.split(' ').chain(["-continuous"]));
            let error = resolve(&args, "{}", &[]).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
