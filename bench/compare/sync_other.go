//go:build !linux

package main

import "time"

func syncDisks() { time.Sleep(200 * time.Millisecond) }
