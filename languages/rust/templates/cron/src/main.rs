//! The program runs once each time the CronJob is due. Returning an error fails the Job.

use std::error::Error;
use std::time::{Duration, SystemTime};

fn main() -> Result<(), Box<dyn Error>> {
    let now = SystemTime::UNIX_EPOCH.elapsed()?;
    let greeting = "Hello from {{name}}!";
    println!("{greeting} It is {} UTC.", time_of_day(now));
    Ok(())
}

fn time_of_day(since_epoch: Duration) -> String {
    let minutes = since_epoch.as_secs() / 60;
    format!("{:02}:{:02}", minutes / 60 % 24, minutes % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_the_time_of_day() {
        assert_eq!(time_of_day(Duration::from_secs(90_300)), "01:05");
    }
}
