package connector

// The numbers that Debezium 3.7 writes for infinite dates (in days) and timestamps (in
// milliseconds). No finite value has them. For infinite timestamps in microseconds, it writes the
// limits of an int64. Earlier releases write the millisecond constants there too.
const (
	DebeziumInfiniteDate        = 2146033979
	DebeziumMinusInfiniteDate   = -2147472691
	DebeziumInfiniteMillis      = 9223372036825200000
	DebeziumMinusInfiniteMillis = -9223372036832400000
)
