//! A progress line on stderr for operations that take longer than a second.

use std::future::Future;
use std::io::IsTerminal;
use std::pin::pin;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::failure::should_use_colour;
use crate::limits::PROGRESS_DELAY;

/// Awaits `work`. If that takes long and stderr is a terminal, shows a spinner with the given message.
pub async fn while_waiting<T>(message: &str, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    if !std::io::stderr().is_terminal() {
        return work.await;
    }
    tokio::select! {
        output = &mut work => return output,
        () = tokio::time::sleep(PROGRESS_DELAY) => {}
    }
    let bar = ProgressBar::new_spinner();
    let template = if should_use_colour(true) {
        "{spinner:.cyan} {msg} ({elapsed})"
    } else {
        "{spinner} {msg} ({elapsed})"
    };
    // If the library rejects the template, only the style is lost.
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar.set_message(message.to_owned());
    bar.enable_steady_tick(Duration::from_millis(100));
    let output = work.await;
    bar.finish_and_clear();
    output
}

/// A progress line for an operation that continues even if the user interrupts the command. Without a terminal, each
/// step is printed on its own line.
pub struct StepProgress {
    bar: Option<ProgressBar>,
    last_step: std::cell::RefCell<String>,
}

impl StepProgress {
    /// Creates the progress line. `interrupt_hint` is a hint that explains what Ctrl-C does.
    pub fn new(interrupt_hint: &str) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::new_spinner().with_prefix(interrupt_hint.to_owned());
            // If the library rejects the template, only the style is lost.
            if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} ({elapsed})\n  {prefix}") {
                bar.set_style(style);
            }
            bar.enable_steady_tick(Duration::from_millis(100));
            bar
        });
        Self {
            bar,
            last_step: std::cell::RefCell::default(),
        }
    }

    /// Shows the current step, unless it is the same as the previous one.
    pub fn show_step(&self, step: &str) {
        if *self.last_step.borrow() == step {
            return;
        }
        match &self.bar {
            Some(bar) => bar.set_message(step.to_owned()),
            None => crate::output::say(step),
        }
        *self.last_step.borrow_mut() = step.to_owned();
    }

    /// Removes the progress line from the terminal.
    pub fn finish(self) {
        if let Some(bar) = self.bar {
            bar.finish_and_clear();
        }
    }
}
