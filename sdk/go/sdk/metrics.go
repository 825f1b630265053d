package dunlin

// AddCounter adds to a counter in the broker's metric dunlin_plugin_value. A plugin can have 64 counters and gauges.
func AddCounter(name string, amount uint64) {
	addCounter(name, amount)
}

// SetGauge sets a gauge in the broker's metric dunlin_plugin_value. A plugin can have 64 counters and gauges.
func SetGauge(name string, value float64) {
	setGauge(name, value)
}
