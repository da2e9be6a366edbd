//! Job and CronJob: generated selectors, the policies that end a Job, schedules, table cells.

mod cells;
pub mod cron;
mod cron_job;
mod labels;
mod rules;
mod status;

use knarr_schema::Natives;
use knarr_schema::library::Rule;

pub const NATIVES: Natives = Natives {
    rules: &[
        ("jobSelector", Rule::Plain(rules::validate_generated_selector)),
        ("jobHostNames", Rule::Plain(rules::validate_host_names)),
        ("jobManagedBy", Rule::Plain(rules::validate_managed_by)),
        ("jobFailurePolicy", Rule::Plain(rules::validate_failure_policy)),
        ("jobSuccessPolicy", Rule::Plain(rules::validate_success_policy)),
        ("jobPolicyFixed", Rule::Plain(rules::validate_policy_unchanged)),
        ("jobScheduling", Rule::Plain(rules::validate_only_scheduling_changed)),
        ("jobTemplateUpdate", Rule::Plain(rules::validate_template_update)),
        ("jobStatusUpdate", Rule::Plain(status::validate_update)),
        ("cronSchedule", Rule::Plain(cron_job::validate_schedule)),
        ("noManualSelector", Rule::Plain(cron_job::validate_no_manual_selector)),
        ("timeZone", Rule::Plain(cron_job::validate_time_zone)),
    ],
    steps: &[("jobSelector", labels::generate_selector), ("jobLabels", labels::default_labels)],
    cells: &[
        ("job.status", cells::status_cell),
        ("job.completions", cells::completions_cell),
        ("job.duration", cells::duration_cell),
        ("cronjob.suspended", cells::suspended_cell),
        ("cronjob.lastSchedule", cells::last_schedule_cell),
    ],
    ..Natives::NONE
};
