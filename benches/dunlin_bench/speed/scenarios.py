"""The tables and their rows."""

# Arguments of the load generator, and the paths of the figures to show from its report.
Scenario = tuple[list[str], tuple[str, ...]]
Rows = dict[str, Scenario]


def traffic(arguments: str, *more: str) -> Scenario:
    return ["traffic", *arguments.split()], ("broker_cpu_us", *more)


FAN_IN_200_BYTES = "--pattern=fan --publishers=500 --subscribers=1 --qos=1 --window=4 --payload=200"

# The window is the number of unfinished messages per publisher. It determines how many
# messages a broker can handle per system call: with small windows, system calls dominate
# the result, and with large windows they are negligible. These windows measure a mix of
# both. The bare router then needs about 0.26, 0.79, 1.39, 0.35, 0.41, 1.86, 1.72, 0.77
# and 5.8 us per delivery (first to ninth scenario, two cores of a 2.5 GHz Xeon).
# The default payload size is 64 bytes.
ROWS: Rows = {
    "pairs, 10, QoS 0": traffic("--pattern=pairs --publishers=10 --window=30"),
    "pairs, 100, QoS 1": traffic("--pattern=pairs --publishers=100 --qos=1 --window=15"),
    "pairs, 100, QoS 2": traffic("--pattern=pairs --publishers=100 --qos=2 --window=20"),
    "fan, 1 to 500, QoS 0, 16 B": traffic("--pattern=fan --publishers=1 --subscribers=500 --payload=16 --window=20"),
    "fan, 5 to 500, QoS 1": traffic("--pattern=fan --publishers=5 --subscribers=500 --qos=1 --window=8"),
    "fan, 500 to 1, QoS 1": traffic("--pattern=fan --publishers=500 --subscribers=1 --qos=1 --window=4"),
    "shared, 500 to 5, QoS 1": traffic("--pattern=shared --publishers=500 --subscribers=5 --qos=1 --window=4"),
    "wildcard, 100 to 100, QoS 0": traffic("--pattern=wildcard --publishers=100 --subscribers=100 --together=10"),
    "fan, 1 to 20, QoS 0, 16 KiB": traffic("--pattern=fan --publishers=1 --subscribers=20 --payload=16384 --window=4"),
    "pairs, 1, QoS 0, 16 B": traffic("--pattern=pairs --publishers=1 --payload=16 --window=100"),
    "pairs, 1000, QoS 1, 5000/s": traffic(
        "--pattern=pairs --publishers=1000 --qos=1 --rate=5000", "latency.p50_us", "latency.p99_us"
    ),
    "pairs, 50, QoS 1, persistent": traffic("--pattern=pairs --publishers=50 --qos=1 --window=15 --persistent"),
    "fan, 500 to 1, 200 B, clean": traffic(FAN_IN_200_BYTES),
    "fan, 500 to 1, 200 B, stored": traffic(f"{FAN_IN_200_BYTES} --persistent"),
    "idle, 15000": (["idle", "--connections=15000"], ("connection_bytes", "connect_cpu_us")),
    "subscribe, 10000": (["subscribe", "--count=10000"], ("latency.p50_us", "latency.p99_us")),
}

DURABLE = (
    "acknowledgement.p50_us",
    "acknowledgement.p99_us",
    "acknowledgement.max_us",
    "syncs_per_second",
    "broker_written_bytes",
    "deliveries_per_second",
)


def durable(subscribers: int, window: int, payload: int) -> Scenario:
    topology = f"--pattern=fan --publishers=1 --subscribers={subscribers} --persistent"
    return traffic(f"{topology} --qos=1 --window={window} --payload={payload}", *DURABLE)


DURABLE_ROWS = {
    f"1 to {subscribers}, {size}": durable(subscribers, window, payload)
    for subscribers, window in ((1, 100), (100, 100), (10_000, 4))
    for size, payload in (("64 B", 64), ("4 KiB", 4096))
}

ASKED_ROWS = {
    f"pairs, 10, QoS 0, {rate}/s": traffic(f"--pattern=pairs --publishers=10 --rate={rate}") for rate in (5000, 20000)
}

LOGIN_ROWS: Rows = {
    "idle, 5000": (["idle", "--connections=5000"], ("connects_per_second", "connect_cpu_us")),
}

VISIT_ROWS: Rows = {"visits, 10000": (["visits", "--count=10000"], ("broker_cpu_us",))}

TLS_ROWS: Rows = {
    name: ROWS[name]
    for name in (
        "pairs, 10, QoS 0",
        "pairs, 100, QoS 1",
        "fan, 1 to 500, QoS 0, 16 B",
        "fan, 1 to 20, QoS 0, 16 KiB",
        "pairs, 1000, QoS 1, 5000/s",
    )
} | {"visits, 2000, full handshake": (["visits", "--count=2000"], ("broker_cpu_us",))}

# Brokers and scenarios of each table.
TABLES: dict[str, tuple[str, Rows]] = {
    "plugins": ("dunlin,acl", {"pairs, 10, QoS 0": ROWS["pairs, 10, QoS 0"]}),
    "asked": ("dunlin,acl-ttl-0,filter", ASKED_ROWS),
    "logins": ("dunlin,passwords,auth-jwt,auth-http", LOGIN_ROWS),
    "visits": ("dunlin-log,bare,mosquitto-log", VISIT_ROWS),
    "speed": ("dunlin,bare,mosquitto", ROWS),
    "tls": ("dunlin-tls,mosquitto-tls", TLS_ROWS),
    "durable": ("dunlin,dunlin-os,mosquitto-disk", DURABLE_ROWS),
}
FIGURES = {
    "broker_cpu_us": "CPU us/delivery",
    "latency.p50_us": "p50 us",
    "latency.p99_us": "p99 us",
    "connection_bytes": "bytes/connection",
    "connect_cpu_us": "CPU us/connect",
    "connects_per_second": "connects/s",
    "acknowledgement.p50_us": "ack p50 us",
    "acknowledgement.p99_us": "ack p99 us",
    "acknowledgement.max_us": "ack max us",
    "syncs_per_second": "syncs/s",
    "broker_written_bytes": "disk bytes/msg",
    "deliveries_per_second": "deliveries/s",
}
