use super::*;

fn member(name: &str, id: &str, role: &str, host: u8) -> MemberInfo {
    let tags = [("role", role), ("dc", "dc1"), ("id", id), ("port", "8300")];
    MemberInfo {
        name: name.into(),
        address: ([10, 0, 0, host], 8301).into(),
        tags: tags.map(|(tag, value)| (tag.to_owned(), value.to_owned())).into(),
        status: MemberStatus::Alive,
        vsn: [1, 5, 2, 2, 5, 4],
    }
}

fn s2() -> MemberInfo {
    member("s2", "b", "consul", 2)
}

fn gone(member: MemberInfo) -> MemberInfo {
    MemberInfo { status: MemberStatus::Left, ..member }
}

fn own(member: MemberInfo) -> Answer {
    Answer::Own(member.into())
}

/// Returns the verdict in a cluster with [`s2`]. `old` answers at its address, and `new` at host 9.
fn judge(claim: MemberInfo, old: Answer, new: Answer) -> Verdict {
    let address = |host| SocketAddr::from(([10, 0, 0, host], 8300));
    let known = [Known { name: "s2".into(), id: "b".into(), address: address(2) }];
    let answers = [(address(2), old), (address(9), new)].into();
    verdict(&(MemberChange::Updated, claim), &known, &answers, &Members::of(vec![s2()]))
}

#[test]
fn a_server_that_answers_keeps_its_record() {
    let mut tagged = s2();
    tagged.tags.push(("split".into(), "1".into()));
    for claim in [
        gone(s2()),
        tagged,
        member("s2", "b", "node", 2),
        member("s2", "x", "consul", 2),
        member("s2", "b", "consul", 9),
    ] {
        assert_eq!(judge(claim.clone(), own(s2()), own(claim)), Verdict::Corrected(s2()));
    }
    // Not even a copy of its disk, with its certificate, takes its place.
    for claim in [member("z", "B", "consul", 9), member("z", "b", "node", 9), member("S2", "x", "node", 9)] {
        assert_eq!(judge(claim.clone(), own(s2()), own(claim)), Verdict::Unproved);
    }
    assert_eq!(judge(member("z", "x", "consul", 2), own(s2()), Answer::Silent), Verdict::Unproved);
}

#[test]
fn a_new_address_counts_after_a_server_has_proved_itself_there() {
    for claim in [member("s2", "b", "consul", 9), member("z", "b", "consul", 9), member("z", "x", "consul", 9)] {
        assert_eq!(judge(claim.clone(), Answer::Silent, Answer::Silent), Verdict::Unproved);
        assert_eq!(judge(claim.clone(), Answer::Silent, own(member("s3", "c", "consul", 9))), Verdict::Unproved);
        assert_eq!(judge(claim.clone(), Answer::Silent, own(claim)), Verdict::Proved);
    }
}

#[test]
fn gossip_is_believed_about_a_server_that_is_silent_leaves_or_is_older() {
    for answer in [Answer::Silent, own(gone(s2())), Answer::Older] {
        for claim in [gone(s2()), member("s2", "b", "node", 2)] {
            assert_eq!(judge(claim, answer.clone(), Answer::Silent), Verdict::Believed, "{answer:?}");
        }
        assert_eq!(judge(member("z", "b", "consul", 9), answer, Answer::Silent), Verdict::Unproved);
    }
    assert_eq!(judge(s2(), Answer::Silent, Answer::Silent), Verdict::Believed);
    assert_eq!(judge(member("z", "x", "consul", 9), Answer::Silent, Answer::Older), Verdict::Believed);
    // The former name of a server that was renamed.
    assert_eq!(judge(gone(member("old", "b", "consul", 2)), own(s2()), Answer::Silent), Verdict::Believed);
}
