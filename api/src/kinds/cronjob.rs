//! CronJob: runs Jobs on a schedule.

use serde_json::json;

use super::{Column, Kind, Rules, Subresource, common, job, plain, pod, workload};
use crate::cron::{Schedule, Zone};
use crate::field::{Fault, Faults, Path};
use crate::table::since;
use crate::{Tree, meta, validate};

/// Longest name: the controller puts eleven letters behind it to name a job, and the job's name becomes a label.
const NAME_MAX: usize = 52;

/// CronJob.
pub(super) static CRON_JOB: Kind = Kind::BuiltIn(&Rules {
    group: "batch",
    kind: "CronJob",
    plural: "cronjobs",
    short_names: &["cj"],
    categories: &["all"],
    schema: "io.k8s.api.batch.v1.CronJob",
    subresources: &[Subresource::Status],
    has_generation: true,
    default: |tree| {
        let spec = meta::map_of(tree).entry("spec").or_insert(Tree::Null);
        common::set_text(spec, "concurrencyPolicy", "Allow");
        meta::set_default(spec, "suspend", false);
        meta::set_default(spec, "successfulJobsHistoryLimit", 3);
        meta::set_default(spec, "failedJobsHistoryLimit", 1);
        if let Some(spec) = meta::at_mut(spec, "jobTemplate.spec") {
            job::policy(spec);
        }
        pod::defaults::template_at(tree, TEMPLATE);
    },
    prepare_create: |tree| {
        common::begin(tree);
        meta::set(tree, "status", json!({}));
    },
    prepare_update: common::keep_status,
    validate: validate_spec,
    validate_create: |tree, faults| {
        if meta::name(tree).len() > NAME_MAX {
            let words = format!("must be no more than {NAME_MAX} characters");
            faults.push(Fault::invalid("metadata.name", meta::name(tree), words));
        }
    },
    warnings: |tree| [workload::name_warnings(tree), workload::warnings_at(tree, TEMPLATE)].concat(),
    columns: &[
        Column::name(),
        Column::new("Schedule", "The schedule in cron format."),
        Column::new("Timezone", "The time zone of the schedule."),
        Column { ty: "boolean", ..Column::new("Suspend", "Whether the CronJob is suspended.") },
        Column::new("Active", "The number of running Jobs.").integer(),
        Column::new("Last Schedule", "The time since a Job was last scheduled."),
        Column::age(),
        Column::new("Containers", "The names of the containers in the template.").wide(),
        Column::new("Images", "The images in the template.").wide(),
        Column::new("Selector", "The label selector for the Pods.").wide(),
    ],
    cells: |tree, now| {
        let or_none = |text: &str| if text.is_empty() { "<none>".to_owned() } else { text.to_owned() };
        let suspend = match meta::at(tree, "spec.suspend").and_then(Tree::as_bool) {
            Some(true) => "True",
            Some(false) => "False",
            None => "<unset>",
        };
        let last = meta::time(tree, "status.lastScheduleTime");
        let mut cells = vec![
            meta::name(tree).into(),
            meta::text(tree, "spec.schedule").into(),
            or_none(meta::text(tree, "spec.timeZone")).into(),
            suspend.into(),
            meta::list(tree, "status.active").len().into(),
            last.map_or_else(|| "<none>".to_owned(), |last| since(Some(last), now)).into(),
            crate::table::age(tree, now),
        ];
        cells.extend(workload::container_cells(tree, TEMPLATE));
        cells.push(workload::selector_cell(tree, "spec.jobTemplate.spec.selector"));
        cells
    },
    ..plain()
});

/// Where the template of the pods stands.
const TEMPLATE: &str = "spec.jobTemplate.spec.template";

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let schedule = meta::text(tree, "spec.schedule");
    let at = path.field("schedule");
    if schedule.is_empty() {
        faults.push(Fault::required(at, ""));
    } else {
        if let Err(error) = Schedule::parse(schedule) {
            faults.push(Fault::invalid(at, schedule, error));
        }
        if schedule.contains("TZ") {
            let words = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
            faults.push(Fault::invalid(at, schedule, words));
        }
    }
    for field in ["startingDeadlineSeconds", "successfulJobsHistoryLimit", "failedJobsHistoryLimit"] {
        validate::not_negative(&path.field(field), meta::int(tree, &format!("spec.{field}")), faults);
    }
    if let Some(zone) = meta::at(tree, "spec.timeZone").and_then(Tree::as_str) {
        time_zone(&path.field("timeZone"), zone, faults);
    }
    validate::required_one_of(
        &path.field("concurrencyPolicy"),
        meta::text(tree, "spec.concurrencyPolicy"),
        &["Allow", "Forbid", "Replace"],
        faults,
    );
    let path = path.field("jobTemplate.spec");
    let spec = meta::at(tree, "spec.jobTemplate.spec").unwrap_or(&Tree::Null);
    job::spec(&path, spec, faults);
    if let Some(selector) = meta::at(spec, "selector") {
        faults.push(Fault::invalid(path.field("selector"), selector.clone(), "`selector` will be auto-generated"));
    }
    if meta::truth(spec, "manualSelector") {
        faults.push(Fault::not_supported(path.field("manualSelector"), true, &["nil", "false"]));
    }
}

fn time_zone(path: &Path<'_>, zone: &str, faults: &mut Faults) {
    let words = if zone.is_empty() {
        "timeZone must be nil or non-empty string".to_owned()
    } else if zone.eq_ignore_ascii_case("local") {
        "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones".to_owned()
    } else if Zone::named(zone).is_none() {
        format!("unknown time zone {zone}")
    } else {
        return;
    };
    faults.push(Fault::invalid(path, zone, words));
}
