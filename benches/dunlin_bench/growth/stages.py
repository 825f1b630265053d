"""All cases, grouped by the broker that they need."""

from . import access, bulk, retained, sessions
from .case import Case, Stage
from .data import FEW_SESSIONS, RETAINED, SESSIONS

API_PAGES = Case("api-pages", "pages of the API with SIZE / 100 and SIZE sessions", sessions.api_pages)

STAGES = [
    Stage([API_PAGES], FEW_SESSIONS),
    Stage(
        [
            Case("start-sessions", "start with SIZE sessions", None),
            API_PAGES,
            Case("fan-out", "one message for SIZE offline sessions", sessions.fan_out),
            Case("start-queues", "start with the messages that fan-out has queued", None),
            Case("api-list", "the whole list of SIZE clients", sessions.whole_list),
        ],
        SESSIONS,
    ),
    Stage(
        [Case("reload-sessions", "reload of an ACL file with SIZE sessions", access.reload_with_sessions)],
        SESSIONS,
        files=access.open_acl,
    ),
    Stage(
        [
            Case("fast-subscriber", "a subscriber to # gets SIZE retained messages", retained.fast_subscriber),
            Case("slow-subscriber", "a subscriber to # reads retained messages slowly", retained.slow_subscriber),
        ],
        RETAINED,
    ),
    Stage(
        [Case("reload-retained", "reload with SIZE retained and SIZE / 100 patterns", access.reload_with_retained)],
        RETAINED,
        files=access.open_acl,
    ),
    Stage(
        [Case("start-retained", "start with SIZE retained and SIZE / 100 patterns", None)],
        RETAINED,
        files=access.patterns,
    ),
    Stage(
        [Case("reload-files", "reload of files with SIZE / 10 users", access.reload_large_files)],
        files=access.many_users,
    ),
    Stage(
        [Case("many-rules", "publishing with SIZE / 10 rules or patterns", access.publish_with_many_rules)],
        files=access.open_acl,
    ),
    Stage(
        [Case("retained-limit", "reason code beyond limits.retained_messages", retained.beyond_limit)],
        settings={"limits.retained_messages": retained.LIMIT},
    ),
    Stage(
        [
            Case("filters", "1000 clients add and remove SIZE filters in total", bulk.filters_of_many_clients),
            Case("one-client", "one client adds and removes SIZE / 10 filters", bulk.filters_of_one_client),
        ],
        settings={"limits.subscriptions": 100_000_000},
    ),
    Stage(
        [Case("payloads", "payloads of up to SIZE * 250 bytes, and memory afterwards", bulk.large_payloads)],
        settings={"limits.packet_size": "256 MiB", "limits.queued_bytes": "1 GiB"},
    ),
]
