//! An export that one person edits while others change the table.

use super::schema;
use super::versions::{DEMAND, Plant, apply, request};
use crate::follower::Follower;
use crate::{Edit, to_csv_for_edit};

struct Office {
    plant: Plant,
    node: Follower,
    export: String,
}

impl Office {
    fn new() -> Self {
        let plant = Plant::new();
        let mut node = plant.node("a");
        apply(&mut node, "x,1\ny,2\nz,3");
        let export = to_csv_for_edit(&node.catalog.newest().unwrap().table, &schema());
        Self { plant, node, export }
    }

    /// Applies the export with these replacements, through a node that has only the newest version.
    fn edit(&self, replacements: &[(&str, &str)], remove: Option<u64>) -> Result<String, String> {
        let text = replacements.iter().fold(self.export.clone(), |text, (old, new)| text.replace(old, new));
        let edit = Edit::File { bytes: text.into(), remove };
        self.plant.node("b").change(&request(), edit, &DEMAND).map_err(|error| error.to_string())?;
        Ok(self.plant.rows(None).unwrap())
    }

    fn remove(&mut self, device: &str) {
        self.node.change(&request(), Edit::Removal { device: device.to_owned() }, &DEMAND).unwrap();
    }
}

#[test]
fn only_edited_cells_are_applied_and_the_same_file_can_be_sent_again() {
    let mut office = Office::new();
    apply(&mut office.node, "y,20\nw,4");
    office.remove("z");
    for _ in 0..2 {
        let rows = office.edit(&[("x,1,,,\n", "v,5,,,\nx,10,,,\n"), (",", ";"), ("y;2;", "y;2,0;")], None).unwrap();
        assert_eq!(rows, "v,5 w,4 x,10 y,20 ");
    }
    assert!(office.plant.rows(Some(5)).is_none());
}

#[test]
fn a_cell_that_somebody_else_has_set_refuses_the_file_unless_both_agree() {
    let mut office = Office::new();
    apply(&mut office.node, "x,7");
    office.remove("z");
    assert!(
        office
            .edit(&[("x,1", "x,10")], None)
            .unwrap_err()
            .contains("limit of \"x\" has been set to 7, and the file has 10")
    );
    assert!(office.edit(&[("z,3", "z,30")], None).unwrap_err().contains("the row \"z\" has been removed"));
    assert!(office.edit(&[("x,1,,,\n", "")], Some(1)).unwrap_err().contains("the row \"x\" has been changed"));
    assert_eq!(office.edit(&[("x,1", "x,7")], None).unwrap(), "x,7 y,2 ");
}

#[test]
fn an_export_is_applied_with_one_set_of_edits() {
    let mut office = Office::new();
    office.edit(&[("x,1", "x,10")], None).unwrap();
    for edits in [&[][..], &[("x,1", "x,20")], &[("x,1", "x,10"), ("y,2", "y,20")]] {
        assert!(office.edit(edits, None).unwrap_err().contains("version 2 has applied this export with other edits"));
    }
    apply(&mut office.node, "x,1");
    assert!(office.edit(&[("x,1", "x,10")], None).unwrap_err().contains("has been set to 1"));
}

#[test]
fn a_deleted_row_goes_with_its_count_and_a_row_of_a_colleague_stays() {
    let mut office = Office::new();
    apply(&mut office.node, "w,4");
    assert_eq!(office.edit(&[("y,2,,,\n", "")], None).unwrap(), "w,4 x,1 y,2 z,3 ");
    assert_eq!(office.edit(&[("y,2,,,\n", "")], Some(1)).unwrap(), "w,4 x,1 z,3 ");
}

#[test]
fn a_column_of_the_user_names_no_export() {
    let office = Office::new();
    let sheet =
        format!("{},Hotspare export date\nx,7,,,today\n", office.export.split(",hotspare-export").next().unwrap());
    assert_eq!(office.edit(&[(&office.export, &sheet)], None).unwrap(), "x,7 y,2 z,3 ");
}

#[test]
fn an_unknown_or_damaged_version_refuses_the_file() {
    let office = Office::new();
    assert!(office.edit(&[("export-1-", "export-9-")], None).unwrap_err().contains("export of version 9"));
    assert!(office.edit(&[("export-1-", "export-")], None).unwrap_err().contains("has been changed"));
}

#[test]
fn a_key_that_has_lost_its_zeros_refuses_the_file_until_the_old_row_is_removed() {
    let mut office = Office::new();
    apply(&mut office.node, "090,4");
    office.export = to_csv_for_edit(&office.node.catalog.newest().unwrap().table, &schema());
    let edits = [("\n090,4", "\n90,5")];
    assert!(office.edit(&edits, None).unwrap_err().contains("only in leading zeros from \"090\""));
    office.remove("090");
    assert_eq!(office.edit(&edits, None).unwrap(), "90,5 x,1 y,2 z,3 ");
}
