//! Finds the command that migrates an application's database.

use super::Application;
use super::dockerfile::{Start, commands};
use super::report::Report;
use super::shell;
use dhow_languages::sources::regex;

impl Application<'_> {
    /// The command of a Job, with the place that states or suggests it. It also reports the steps that get no Job.
    pub(super) fn migration(&self, entry: &str, report: &mut Report) -> Option<(Start, String)> {
        let scripts = self.hits(&self.rules.script);
        let scripted = scripts.iter().flat_map(|hit| commands(&hit.value).map(|step| (step, hit.place.clone())));
        let stated = self.image().other_steps.iter().map(|step| (step.clone(), format!("{}:{}", step.file, step.line)));
        let steps: Vec<_> = stated.chain(scripted).collect();
        let translate = |step: &Start| {
            let text = self.command_text(step)?;
            let command = self.rules.migration_step.iter().find_map(|rule| rule.apply(&text))?;
            let variables =
                Some(step.variables.clone()).filter(|all| !all.values().any(|it| it.contains(shell::COMPUTED)))?;
            Some(Start { variables, ..commands(&command).next()? })
        };
        let suggested = || {
            let hit = self.first(&self.rules.migration)?;
            let file = hit.place.split(':').next().unwrap_or_default();
            let command = hit.value.replace("{entry}", &shell::join(&[entry.to_owned()]));
            Some((
                commands(&command).next()?,
                self.is_in_image(file) || self.support.command_prefix.is_some(),
                hit.place,
            ))
        };
        let found =
            steps.iter().find_map(|(step, place)| Some((translate(step)?, true, place.clone()))).or_else(suggested);
        let found = found.and_then(|(command, is_packed, place)| {
            if !is_packed {
                let text = shell::join(&command.words);
                report.ask(format!(
                    "Should a Job run `{text}`? The Dockerfile's image lacks {place}, so none was written"
                ));
            }
            is_packed.then_some((command, place))
        });
        for (step, place) in &steps {
            let text = shell::join(&translate(step).unwrap_or_else(|| step.clone()).words);
            let is_script = regex(r"^(npm|pnpm|yarn) (run )?(db:)?migrate$").is_match(&text);
            let has_job = |(command, place): &(Start, String)| {
                text == shell::join(&command.words) || (is_script && place == "package.json")
            };
            if found.as_ref().is_some_and(has_job) {
                continue;
            } else if !step.file.is_empty() {
                report.omit_step(
                    step,
                    "Dhow runs no other steps of the entry point. If the program needs one, give it a Job",
                );
            } else if text.contains("migrat") && found.is_none() {
                let text = text.replace(shell::COMPUTED, "$(…)");
                report.ask(format!(
                    "Does `{text}` ({place}) migrate the database? It was not understood, so it has no Job"
                ));
            }
        }
        found
    }
}
