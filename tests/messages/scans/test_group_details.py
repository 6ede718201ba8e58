"""Stack trace folding, the histogram, key fields and search text."""

import json
import traceback

import numpy as np
import pytest

from brokers.messages.index.extract import extract_index_entry
from brokers.messages.index.fields import collect_block_columns, select_distinctive_fields, summarize_fields
from dashboard.messages.queries.histogram import EventMarker, build_histogram
from dashboard.messages.queries.stack_trace import collapse_library_frames
from tests.messages.content.samples import build_content_reader, build_sample_message
from tests.support.messages.scans import JAVA_TRACE

NOW = 1_790_000_000
DOTNET = """System.InvalidOperationException: Sequence contains no elements
   at System.Linq.ThrowHelper.ThrowNoElementsException()
   at Shop.Billing.InvoiceConsumer.Consume(ConsumeContext`1 context) in /src/InvoiceConsumer.cs:line 31
   at MassTransit.Middleware.RetryFilter`1.Send(TContext context)
--- End of stack trace from previous location ---"""
NODE = """TypeError: Cannot read properties of undefined (reading 'id')
    at async charge (/app/src/billing.js:12:9)
    at /app/node_modules/amqplib/lib/channel.js:10:3
    at process.processTicksAndRejections (node:internal/process/task_queues:95:5)"""
PHP = """#0 /app/src/Handler/Pay.php(20): App\\Gateway->charge()
#1 /app/vendor/symfony/messenger/Worker.php(161): Symfony\\Component\\Messenger\\MessageBus->dispatch()
#2 {main}"""
RUBY = """/app/workers/pay.rb:8:in `work'
/usr/local/bundle/gems/sneakers-2.12.0/lib/sneakers/worker.rb:62:in `process_work'"""
GO = """panic: runtime error: index out of range
shop/billing.(*Handler).Charge(0xc000010000)
\t/src/billing/handler.go:41 +0x1d
github.com/ThreeDotsLabs/watermill/message.(*handler).handleMessage(0x1)
\t/go/pkg/mod/github.com/watermill/message/router.go:790 +0x2"""


def summarize_trace(trace: str) -> tuple[list[str], list[int]]:
    """Return the function of the top frame and the sizes of the folds, after checking that no line was lost."""
    blocks = collapse_library_frames(trace)
    lines = [line for block in blocks for line in block.lines]
    assert [line.before + line.function + line.after for line in lines] == trace.splitlines()
    return [line.function for line in lines if line.is_top], [block.folded for block in blocks if block.folded]


def test_stack_frames_from_libraries_are_collapsed() -> None:
    assert summarize_trace(JAVA_TRACE) == (["AcquirerClient.post"], [2, 3, 1])
    assert summarize_trace(DOTNET) == (["InvoiceConsumer.Consume"], [1, 1])
    assert summarize_trace(NODE) == (["charge"], [2])
    assert summarize_trace(PHP) == (["App\\Gateway->charge"], [2])
    assert summarize_trace(RUBY) == (["work"], [1])
    assert summarize_trace(GO) == (["billing.(*Handler).Charge"], [1])
    assert summarize_trace("Error\n\tat java.lang.Thread.run(Thread.java:1)") == ([], [])
    assert summarize_trace("") == ([], [])


def test_last_application_frame_is_marked_in_a_traceback() -> None:
    with pytest.raises(json.JSONDecodeError) as raised:
        json.loads("{")
    trace = "".join(traceback.format_exception(raised.value))
    assert summarize_trace(trace) == (["test_last_application_frame_is_marked_in_a_traceback"], [3])


def test_histogram_counts_every_failure() -> None:
    for age in (0, 59, 5000, 86_400 * 3, 86_400 * 900, NOW - 1):
        histogram = build_histogram(np.array([NOW - age, NOW, NOW + 10**9]), np.array([NOW]), [[NOW - age, 5]], NOW)
        assert histogram is not None
        assert sum(bucket.total for bucket in histogram.buckets) == 9
        assert len(histogram.buckets) <= 100
        assert 2 <= len(histogram.x_ticks) <= 8
        assert all(0 <= bar.x < 100 for bar in histogram.bars)
        flags = histogram.place_markers_on_time_axis(
            [EventMarker(NOW - age // 2, "replay", "Replay", "5 messages")] * 2
        )
        assert not flags[0].label


def test_field_that_distinguishes_a_group_is_found() -> None:
    """One customer causes the last group, in a field that is unique in thousands of earlier messages."""
    inside = np.arange(3000) >= 2900
    customers = ["c-7" if inside[row] and row % 10 else f"c-{row}x" for row in range(3000)]
    columns = {"body.customer": customers, "body.id": list(map(str, range(3000))), "body.shop": ["eu"] * 3000}
    segments = [
        (rows, {name: dict(enumerate(values[rows])) for name, values in columns.items()})
        for rows in (slice(start, start + 250) for start in range(0, 3000, 250))
    ]
    [field] = select_distinctive_fields(summarize_fields(collect_block_columns(inside, segments), inside, ~inside))
    assert (field.name, field.values[0].value, field.values[0].count) == ("body.customer", "c-7", 90)


def test_searchable_text_contains_each_json_string_once() -> None:
    text = extract_index_entry(
        build_content_reader(), build_sample_message(json.dumps({"city": "Zürich", "state": "paid"}))
    ).search_text
    assert (text.count("zürich"), text.count("paid")) == (1, 1)
