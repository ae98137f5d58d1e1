// Package volume emulates a network volume, with limits on its bandwidth and operations, and with a latency.
//
// A volume is ext4 on a loop device, whose image is a file in memory that another process serves through FUSE. It
// needs root and Linux 6.2.
package volume
