-- The figures of a report, from the Parquet export alone.
WITH events AS (SELECT *, CAST(timezone('UTC', timestamp) AS DATE) AS day FROM read_parquet($file)),
period AS (SELECT * FROM events WHERE day BETWEEN '2025-12-01' AND '2025-12-11'),
daily AS (SELECT caller, target, day, count(*) AS calls FROM events WHERE outcome = 'ALLOWED' GROUP BY ALL),
rates AS (
  SELECT *, coalesce(sum(calls) OVER (
    PARTITION BY caller, target ORDER BY day RANGE BETWEEN INTERVAL 7 DAYS PRECEDING AND INTERVAL 1 DAY PRECEDING
  ), 0) / 7 AS normal FROM daily
),
anomalies AS (
  SELECT day, caller, calls FROM rates WHERE day >= '2025-12-01' AND calls >= 10 * normal
  UNION ALL
  SELECT day, caller, count(*) FROM period WHERE outcome = 'DENIED' AND caller NOT IN (SELECT caller FROM daily) GROUP BY ALL
)
SELECT to_json({
  total: count(*) FILTER (is_interaction),
  cross_cluster: count(*) FILTER (is_interaction AND (to_cluster IS NOT NULL OR cluster <> trail)),
  denials: count(*) FILTER (is_interaction AND outcome = 'DENIED'),
  declared: count(*) FILTER (sent AND data_class LIKE 'eu-%'),
  in_region: count(*) FILTER (sent AND data_class LIKE 'eu-%' AND to_region LIKE 'eu-%'),
  undeclared: count(*) FILTER (action = 'INVOKE' AND outcome = 'ALLOWED' AND data_class IS NULL),
  requests: count(*) FILTER (action = 'ERASURE_REQUEST'),
  completed: count(*) FILTER (action = 'ERASURE_RECEIPT'),
  events: count(*),
  with_trace: count(*) FILTER (length(trace_id) = 32 AND length(span_id) = 16),
  gaps: count(*) FILTER (action = 'GAP'),
  by_day: histogram(CAST(day AS VARCHAR)),
  anomalies: (SELECT list({date: day, count: calls} ORDER BY day) FROM anomalies)
}) FROM period
