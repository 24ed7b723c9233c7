//! Events as a Parquet table.

use std::io::Write;
use std::sync::Arc;

use kgents_audit::DecisionOutcome;
use parquet::basic::Compression;
use parquet::data_type::{BoolType, ByteArray, ByteArrayType, DataType, Int64Type};
use parquet::errors::{ParquetError, Result};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;

use crate::trails::Row;

/// Rows buffered in memory per row group: about 60 MB.
const GROUP_ROWS: usize = 32 * 1024;

type Text = for<'a> fn(&'a Row<'a>) -> Option<&'a str>;
type Number = fn(&Row<'_>) -> Option<i64>;
type Flag = fn(&Row<'_>) -> bool;

const NUMBERS: [(&str, Number); 4] = [
    ("timestamp (TIMESTAMP(MILLIS,true))", |row| {
        Some(row.time.as_millisecond())
    }),
    ("record", |row| row.index.try_into().ok()),
    ("latency_ms", |row| {
        row.event.spec.decision.latency_ms.try_into().ok()
    }),
    ("tokens", |row| {
        row.event.spec.processing.tokens?.try_into().ok()
    }),
];
const FLAGS: [(&str, Flag); 3] = [
    ("is_interaction", |row| row.is_interaction),
    ("is_cross_cluster", |row| row.is_cross_cluster()),
    ("sent", |row| row.event.spec.processing.sent),
];
const TEXTS: [(&str, Text); 34] = [
    ("event", |row| Some(&row.event.metadata.name)),
    ("trail", |row| Some(row.trail)),
    ("caller", |row| Some(row.event.attributed_caller().0)),
    ("svid", |row| Some(row.event.attributed_caller().1)),
    ("cluster", |row| Some(&row.event.spec.agent.cluster)),
    ("action", |row| Some(row.event.spec.action.kind.as_str())),
    ("target", |row| Some(&row.event.spec.action.target)),
    ("method", |row| Some(row.event.spec.action.method.as_str())),
    ("operation", |row| {
        row.event.spec.action.operation.as_deref()
    }),
    ("input_hash", |row| Some(&row.event.spec.action.input_hash)),
    ("outcome", |row| {
        Some(match row.event.spec.decision.outcome {
            DecisionOutcome::Allowed => "ALLOWED",
            DecisionOutcome::Denied => "DENIED",
            DecisionOutcome::Failed => "FAILED",
        })
    }),
    ("policy", |row| Some(&row.event.spec.decision.policy)),
    ("reason", |row| row.reason_code()),
    ("routing_method", |row| {
        Some(row.event.spec.routing.as_ref()?.method.as_str())
    }),
    ("trace_id", |row| Some(&row.event.spec.trace.trace_id)),
    ("span_id", |row| Some(&row.event.spec.trace.span_id)),
    ("data_class", |row| {
        row.event.spec.processing.data_class.as_deref()
    }),
    ("purpose", |row| {
        row.event.spec.processing.purpose.as_deref()
    }),
    ("from_region", |row| {
        row.event.spec.processing.from_region.as_deref()
    }),
    ("to_region", |row| {
        row.event.spec.processing.to_region.as_deref()
    }),
    ("to_cluster", |row| {
        row.event.spec.processing.to_cluster.as_deref()
    }),
    ("task", |row| row.event.spec.processing.task.as_deref()),
    ("subject", |row| {
        row.event.spec.processing.subject.as_deref()
    }),
    ("model", |row| {
        Some(&row.event.spec.processing.inference.as_ref()?.model)
    }),
    ("tool", |row| row.event.spec.action.tool.as_deref()),
    ("prompt", |row| row.event.spec.action.prompt.as_deref()),
    ("resource", |row| row.event.spec.action.resource.as_deref()),
    ("skill", |row| row.event.spec.action.skill.as_deref()),
    ("approval", |row| row.event.spec.action.approval.as_deref()),
    ("diff", |row| row.event.spec.action.diff.as_deref()),
    ("original_caller", |row| Some(row.original_caller().0)),
    ("original_svid", |row| Some(row.original_caller().1)),
    ("request", |row| Some(row.request())),
    ("parent", |row| row.chain()?.parent.as_deref()),
];

/// The last number. New columns go to the end, so that the others keep their positions.
fn cost_micros(row: &Row<'_>) -> Option<i64> {
    let inference = row.event.spec.processing.inference.as_ref()?;
    inference.cost_micros?.try_into().ok()
}

/// The regions of a failover, with commas between them.
fn earlier_regions(row: &Row<'_>) -> Option<ByteArray> {
    let regions = &row.event.spec.processing.earlier_regions;
    (!regions.is_empty()).then(|| regions.join(",").into_bytes().into())
}

/// A nullable column: its non-null values, and each row's definition level (0 for null).
#[derive(Default)]
struct Column<T>(Vec<T>, Vec<i16>);

impl<T> Column<T> {
    fn push(&mut self, value: Option<T>) {
        self.1.push(value.is_some().into());
        self.0.extend(value);
    }

    fn flush<D: DataType<T = T>>(
        &mut self,
        group: &mut SerializedRowGroupWriter<'_, impl Write + Send>,
    ) -> Result<()> {
        let mut column = group
            .next_column()?
            .ok_or_else(|| ParquetError::General("too few columns".to_owned()))?;
        column
            .typed::<D>()
            .write_batch(&self.0, Some(&self.1), None)?;
        self.0.clear();
        self.1.clear();
        column.close()
    }
}

pub(super) struct Table<W: Write> {
    writer: SerializedFileWriter<W>,
    rows: usize,
    numbers: [Column<i64>; NUMBERS.len()],
    flags: [Column<bool>; FLAGS.len()],
    texts: [Column<ByteArray>; TEXTS.len()],
    costs: Column<i64>,
    earlier_regions: Column<ByteArray>,
    unverified_origins: Column<ByteArray>,
}

impl<W: Write + Send> Table<W> {
    pub fn new(out: W) -> Result<Self> {
        let fields = NUMBERS
            .map(|(name, _)| format!("optional int64 {name};"))
            .concat()
            + &FLAGS
                .map(|(name, _)| format!("optional boolean {name};"))
                .concat()
            + &TEXTS
                .map(|(name, _)| format!("optional binary {name} (STRING);"))
                .concat();
        let schema = Arc::new(parse_message_type(&format!(
            "message events {{ {fields} optional int64 cost_micros; optional binary earlier_regions (STRING); \
             optional binary unverified_origin (STRING); }}"
        ))?);
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .build();
        let writer = SerializedFileWriter::new(out, schema, Arc::new(properties))?;
        Ok(Self {
            writer,
            rows: 0,
            numbers: Default::default(),
            flags: Default::default(),
            texts: std::array::from_fn(|_| Column::default()),
            costs: Column::default(),
            earlier_regions: Column::default(),
            unverified_origins: Column::default(),
        })
    }

    pub fn push(&mut self, row: &Row<'_>) -> Result<()> {
        self.numbers
            .iter_mut()
            .zip(NUMBERS)
            .for_each(|(column, (_, get))| column.push(get(row)));
        self.flags
            .iter_mut()
            .zip(FLAGS)
            .for_each(|(column, (_, get))| column.push(Some(get(row))));
        self.texts
            .iter_mut()
            .zip(TEXTS)
            .for_each(|(column, (_, get))| column.push(get(row).map(Into::into)));
        self.costs.push(cost_micros(row));
        self.earlier_regions.push(earlier_regions(row));
        self.unverified_origins
            .push(row.event.unverified_origin().map(Into::into));
        self.rows += 1;
        if self.rows == GROUP_ROWS {
            self.flush()
        } else {
            Ok(())
        }
    }

    pub fn close(mut self) -> Result<()> {
        if self.rows > 0 {
            self.flush()?;
        }
        self.writer.close().map(drop)
    }

    fn flush(&mut self) -> Result<()> {
        let mut group = self.writer.next_row_group()?;
        self.numbers
            .iter_mut()
            .try_for_each(|column| column.flush::<Int64Type>(&mut group))?;
        self.flags
            .iter_mut()
            .try_for_each(|column| column.flush::<BoolType>(&mut group))?;
        self.texts
            .iter_mut()
            .try_for_each(|column| column.flush::<ByteArrayType>(&mut group))?;
        self.costs.flush::<Int64Type>(&mut group)?;
        self.earlier_regions.flush::<ByteArrayType>(&mut group)?;
        self.unverified_origins.flush::<ByteArrayType>(&mut group)?;
        self.rows = 0;
        group.close().map(drop)
    }
}
