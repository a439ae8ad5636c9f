//! Whether a cluster may record in a store that it has removed it.

use backup::Branch;
use backup::attempts::{Owner, find_owner};
use model::history::TimelineEnd;

use super::world::{Backup, History};

#[tokio::test]
async fn a_store_is_of_the_cluster_that_has_written_or_continues_all_of_its_heads() {
    let (backup, history) = (Backup::new(), History::new(1, 1, 4));
    let (writer, successor) = (Branch::Generation(1), Branch::Generation(2));
    assert_eq!(find_owner(&backup.store(), writer, &[]).await.unwrap(), Owner::Nobody);

    backup.edit_note(backup.base(&history, 0), |note| {
        note.generation = Some(writer);
        note.follows = Some(Vec::new());
    });
    backup.object(&history, 1..4);
    let end = |index| vec![TimelineEnd { timeline: history.records[0].timeline, index }];
    for (generation, ends, expected) in [
        (writer, Vec::new(), Owner::ThisCluster),
        (successor, end(40), Owner::ThisCluster),
        (successor, end(30), Owner::OtherCluster),
        (successor, Vec::new(), Owner::OtherCluster),
    ] {
        let owner = find_owner(&backup.store(), generation, &ends).await.unwrap();
        assert_eq!(owner, expected, "{generation} {ends:?}");
    }

    backup.edit_note(backup.base(&History::new(2, 2, 2), 1), |note| {
        note.generation = Some(Branch::Generation(3));
        note.follows = Some(Vec::new());
    });
    assert_eq!(find_owner(&backup.store(), writer, &end(40)).await.unwrap(), Owner::OtherCluster);
}
