//! Each common mistake gets a compiler error at the user's line, with advice. After a change of a
//! message or of the compiler, `TRYBUILD=overwrite` records the errors again.

#[test]
#[ignore = "slow"]
fn each_mistake_gets_its_error() {
    trybuild::TestCases::new().compile_fail("tests/mistakes/*.rs");
}
