//! Compares the committed schema table with its sources.

#[test]
fn the_committed_table_is_fresh() {
    match xtask::schema::check() {
        Ok(_) => {}
        // The sources are crates that no build needs, so a machine without network may lack them.
        Err(error) if error.is::<xtask::schema::NoSources>() => {
            dhow_testing::skip(format!("the sources of the schema table are unavailable: {error:#}"));
        }
        Err(error) => panic!("{error:#}"),
    }
}
