//go:build !linux

package main

import "errors"

var errSystem = errors.New("what is in the page cache is told by Linux 6.5 and later, not by this system")

func syncDisks() {}

func evict([]string) error { return errSystem }

func cachedBytes([]string) (in, size int64, err error) { return 0, 0, errSystem }
