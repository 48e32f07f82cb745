//! The table of test sessions as memory, in whichever plane it is.

use std::sync::atomic::AtomicU64;

use ringbeat_common::lease::Words as _;
use ringbeat_common::test_session::{ROW_WORDS, TEST_ROWS, TestRow, TestRows, header};

use super::lease::LeaseCells;
use crate::sys::mapped::Mapped;

/// Where the table lies.
pub enum TestTable {
    /// In the map `TESTS`.
    Mapped(Mapped<TestRow>),
    /// In this process, for the socket plane.
    Heap(Box<[AtomicU64]>),
}

impl TestTable {
    /// An empty table in this process.
    pub fn on_heap() -> Self {
        Self::Heap((0..TEST_ROWS * ROW_WORDS).map(|_| AtomicU64::new(0)).collect())
    }

    /// A row.
    ///
    /// # Panics
    /// Beyond the table. `cell_row` and `edge_row` stay inside it.
    pub fn at(&self, index: usize) -> LeaseCells<'_> {
        let words = match self {
            Self::Mapped(table) => table.words(),
            Self::Heap(words) => words,
        };
        LeaseCells(&words[index * ROW_WORDS..][..ROW_WORDS])
    }

    /// Ends the session that runs, whichever daemon started it.
    pub fn end_session(&self) {
        self.at(0).store(header::UNTIL_NS, 0);
    }
}

impl<'a> TestRows for &'a TestTable {
    type Row = LeaseCells<'a>;

    fn row(&self, index: usize) -> Option<LeaseCells<'a>> {
        (index < TEST_ROWS).then(|| TestTable::at(self, index))
    }
}
