//! Uses the async functions and streams of `bench.wit`, and traps if an answer is wrong.

wit_bindgen::generate!({ path: "../typed/src/bench.wit", world: "concurrent" });

use test::bench::flows;
use test::bench::lines::Line;
use wit_bindgen::spawn_local;

struct Typed;

wasip3::cli::command::export!(Typed);

impl wasip3::exports::cli::run::Guest for Typed {
    async fn run() -> Result<(), ()> {
        // This runs only once `wait` is pending.
        spawn_local(flows::signal());
        assert_eq!(flows::wait(&Line::new("door")).await, "door");

        let mut numbers = flows::count(u64::MAX - 1);
        for expected in [u64::MAX - 1, u64::MAX, 0] {
            assert_eq!(numbers.next().await, Some(expected));
        }
        drop(numbers);

        let (mut writer, bytes) = wit_stream::new();
        spawn_local(async move { assert!(writer.write_all(vec![3_u8; 100_000]).await.is_empty()) });
        assert_eq!(flows::sum(bytes).await, 300_000);

        let (mut writer, words) = wit_stream::new();
        spawn_local(async move { assert!(writer.write_all(vec!["a".to_owned(), "b".to_owned()]).await.is_empty()) });
        assert_eq!(flows::shout(words).expect("a stream").collect().await, ["A", "B"]);
        Ok(())
    }
}
