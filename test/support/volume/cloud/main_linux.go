// Command cloud mounts a small cloud volume for the benchmarks, until its standard input ends.
//
// The volume has 3,000 IOPS, 125 MB/s, and a latency of 1 ms for each read, write and flush. It starts without these
// limits. Each word of the input is a command: limit, unlimit or trim. The line "ok" confirms the mount and each
// command. unlimit keeps the latency, by which a broker judges its disk.
package main

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/moldau/moldau/test/support/volume"
)

func main() {
	signal.Ignore(os.Interrupt, syscall.SIGTERM) // the volume's users must end first
	volume.ServeIfAsked()
	device := volume.Device{Overlaps: true, ReadAheadKiB: 128}
	dir := flag.String("dir", "", "existing directory at which to mount the volume")
	flag.BoolVar(&device.WritesThrough, "no-cache", false, "the device has no write cache, and gets no flushes")
	flag.Int64Var(&device.DirtyBytesMax, "dirty-bytes", 1<<30, "limit of the volume's dirty pages")
	flag.Parse()
	v, err := volume.Mount(*dir, device)
	if err != nil {
		log.Fatal(err)
	}
	if err := errors.Join(obey(v), v.Close()); err != nil {
		log.Fatal(err)
	}
}

func obey(v *volume.Volume) error {
	limits := volume.Limits{BytesPerSecond: 125e6, IOPS: 3000, Burst: 100 * time.Millisecond, Latency: time.Millisecond}
	commands := map[string]func() error{
		"limit":   func() error { return v.SetLimits(limits) },
		"unlimit": func() error { return v.SetLimits(volume.Limits{Latency: limits.Latency}) },
		"trim":    v.Trim,
	}
	input := bufio.NewScanner(os.Stdin)
	input.Split(bufio.ScanWords)
	fmt.Println("ok")
	for input.Scan() {
		command, ok := commands[input.Text()]
		if !ok {
			return fmt.Errorf("unknown command %q: use limit, unlimit or trim", input.Text())
		}
		if err := command(); err != nil {
			return err
		}
		fmt.Println("ok")
	}
	return input.Err()
}
