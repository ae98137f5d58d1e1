package postgres

// The numbers that Debezium 3.7 writes for infinite dates and timestamps. No finite value has them. For
// timestamps in microseconds it writes the limits of an int64, and earlier releases those for milliseconds.
const (
	DebeziumInfiniteDate        = 2146033979
	DebeziumMinusInfiniteDate   = -2147472691
	DebeziumInfiniteMillis      = 9223372036825200000
	DebeziumMinusInfiniteMillis = -9223372036832400000
)
