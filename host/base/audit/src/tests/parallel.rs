//! Reading on several threads gives the result of one pass.

use super::*;
use crate::disk::read_all;
use crate::segment::parse_name;
use crate::verify::parallel::verify_intact;
use crate::verify_from;

#[test]
fn any_number_of_runs_gives_the_report_of_one_pass() {
    let disk = written(61);
    assert!(segments(&disk) > 3);
    for runs in 1..=segments(&disk) + 1 {
        assert_eq!(verify_intact(&disk, None, 0, runs), Some(verified(&disk)));
    }
    let from = chain::load(&disk).unwrap().links[2].header.first;
    let rest = verify_from(&disk, None, from).unwrap();
    let whole = verified(&disk);
    assert_eq!(
        (rest.events, rest.head),
        (whole.events - from / 2, whole.head)
    );
    assert_eq!(
        verify_from(&disk, None, from + 1).unwrap().events,
        whole.events
    );
}

#[test]
fn a_changed_byte_in_any_file_gives_the_report_of_one_pass() {
    let mut names = written(61).list().unwrap();
    names.retain(|name| parse_name(name).is_some());
    let mut damaged = 0;
    for name in &names {
        let disk = written(61);
        let mut file = disk.open(name).unwrap();
        let mut bytes = read_all(&*file, 0).unwrap();
        let middle = bytes.len() / 2;
        bytes
            .iter_mut()
            .skip(middle)
            .take(1)
            .for_each(|byte| *byte ^= 1);
        file.truncate(0).unwrap();
        file.append(&bytes).unwrap();
        let expected = verify_disk(&disk, None).unwrap();
        assert_eq!(
            verify_intact(&disk, None, 0, 3).is_some(),
            expected.ok,
            "{name}"
        );
        assert_eq!(verify_from(&disk, None, 0).unwrap(), expected, "{name}");
        damaged += usize::from(!expected.ok);
    }
    assert!(damaged > names.len() / 2);
}

#[test]
fn records_are_visited_in_order_and_only_as_many_as_asked_for() {
    let disk = written(61);
    for (count, expected) in [(0, 0), (7, 7), (u64::MAX, 58)] {
        let mut seen = Vec::new();
        let records = replay(arc(&disk), Position::at(3)).unwrap();
        let visited = records.visit_in_parallel(count, |_, record| {
            seen.push(json(&record));
            Ok::<(), Error>(())
        });
        visited.unwrap();
        assert_eq!(seen, all(&disk)[3..3 + expected]);
    }
}
