//go:build !linux

package writes

import "errors"

var errNeedsLinux = errors.New("this benchmark needs Linux")

func deviceBytesWritten([]string) (int64, error) { return 0, errNeedsLinux }

func evict(string) error { return errNeedsLinux }
