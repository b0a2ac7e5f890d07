//! Calls the interfaces of `bench.wit`, as its arguments say, and prints their answers.

wit_bindgen::generate!({ path: "src/bench.wit", world: "blocking", additional_derives: [PartialEq] });

use test::bench::driver;
use test::bench::lines::Line;
use test::bench::values::{self, Fault, Modes, Reading, Unit};

fn main() {
    for argument in std::env::args().skip(1) {
        match argument.as_str() {
            "values" => echo_values(),
            "resources" => use_resources(),
            "crash" => std::process::abort(),
            "large-argument" => attempt("echo", &"x".repeat(1 << 20)),
            action => attempt(action, "data"),
        }
    }
}

fn echo_values() {
    let unsigned = (u8::MAX, u16::MAX, u32::MAX, u64::MAX);
    assert_eq!(values::unsigned(unsigned), unsigned);
    let signed = (i8::MIN, i16::MIN, i32::MIN, i64::MIN);
    assert_eq!(values::signed(signed), signed);
    assert_eq!(values::scalars((true, 0.1, -0.2, 'ß', "text")), (true, 0.1, -0.2, 'ß', "text".to_owned()));
    let reading = Reading { type_: Unit::DegreesFahrenheit, taken_at: 1 << 63, samples: vec![-1, 2] };
    assert!(values::records(&reading) == reading);
    let faults = [Fault::Other("dry".to_owned()), Fault::Unplugged, Fault::NoAck(Unit::Celsius)];
    assert!(values::variants(&faults) == faults);
    let modes = Modes::OPEN_DRAIN | Modes::INVERTED;
    assert!(values::flag_sets(modes) == modes);
    let options = [None, Some(None), Some(Some(1))];
    assert_eq!(values::options(&options), options);
    assert_eq!(values::results(&[Ok(1), Err(())]), [Ok(1), Err(())]);
    let bytes = [vec![], vec![0, 255]];
    assert_eq!(values::bytes(&bytes), bytes);
    let map = [("a".to_owned(), 1), ("b".to_owned(), 2)].into();
    assert_eq!(values::maps(&map), map);
}

fn use_resources() {
    let first = Line::new("first");
    let second = Line::open("second").expect("a name is enough");
    println!("{:?}", Line::open("").map(drop));
    println!("{}", first.describe("line "));
    println!("{}", driver::close(first, &second));
    drop(second);
    std::mem::forget(Line::new("leaked"));
}

fn attempt(action: &str, data: &str) {
    match driver::attempt(action, data) {
        Ok(answer) | Err(Fault::Other(answer)) => println!("{answer}"),
        Err(_) => unreachable!(),
    }
}
