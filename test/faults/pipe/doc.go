// Package pipe kills the copies of a pipe and the brokers on both its sides, and counts what has arrived.
package pipe
