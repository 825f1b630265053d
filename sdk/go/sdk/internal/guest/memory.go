//go:build wasip1

// The broker allocates arguments and results with the export cabi_realloc, which traps if it calls an import. Go's
// garbage collector starts during any allocation, and imports clocks and timers. So automatic collection is off, and
// Leave collects at points where imports are allowed.

package guest

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	witRuntime "go.bytecodealliance.org/pkg/wit/runtime"
)

// minGarbageBytes is the minimum growth of the heap between two collections. It is small, because each instance has
// its own heap, and a collection counts against the deadline of one call.
const minGarbageBytes = 1 << 20

var (
	heapSample = []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	// collectAtBytes is the size of the heap that starts the next collection.
	collectAtBytes uint64 = minGarbageBytes
)

func init() {
	debug.SetGCPercent(-1)
}

// Enter must be called after the broker has allocated memory, before the code of the plugin continues.
func Enter() {
	pauseClock(false)
	// Go values refer to the broker's allocations now. The bindings would keep results of imports until the next call.
	witRuntime.Unpin()
}

// Leave must be called before the broker can allocate memory: at the end of an export, and before an import.
func Leave() {
	if heapBytes() >= collectAtBytes {
		runtime.GC()
		live := heapBytes()
		collectAtBytes = live + max(live/2, minGarbageBytes)
	}
	// Even without a collection, an allocation that grows the heap can read the monotonic clock.
	// cabi_realloc pauses the clock too, but only after its prologue, which can allocate a larger stack.
	pauseClock(true)
}

func heapBytes() uint64 {
	metrics.Read(heapSample)
	return heapSample[0].Value.Uint64()
}

// pauseClock makes the WASI adapter repeat the last time of the monotonic clock instead of asking the broker.
//
//go:wasmimport wasi_snapshot_preview1 adapter_monotonic_clock_set_paused
func pauseClock(paused bool)
