package writes

import (
	"fmt"
	"os"
	"strings"
)

// machineTime is CPU time of the whole machine, in clock ticks.
type machineTime struct{ total, stolen int64 }

func (m machineTime) plus(o machineTime) machineTime {
	return machineTime{total: m.total + o.total, stolen: m.stolen + o.stolen}
}

func (m machineTime) minus(o machineTime) machineTime {
	return machineTime{total: m.total - o.total, stolen: m.stolen - o.stolen}
}

func readMachineTime() (machineTime, error) {
	// The states are user, nice, system, idle, iowait, irq, softirq and steal; see proc_stat(5).
	states, err := readNumbers("/proc/stat", "cpu ", 8)
	if err != nil {
		return machineTime{}, err
	}
	m := machineTime{stolen: states[len(states)-1]}
	for _, ticks := range states {
		m.total += ticks
	}
	return m, nil
}

// readPagesAsBytes returns a count of /proc/vmstat.
func readPagesAsBytes(name string) (int64, error) {
	pages, err := readNumbers("/proc/vmstat", name+" ", 1)
	if err != nil {
		return 0, err
	}
	return pages[0] * int64(os.Getpagesize()), nil
}

// readNumbers returns the n numbers after the prefix, from the first line of a file that has it.
func readNumbers(path, prefix string, n int) ([]int64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		rest, ok := strings.CutPrefix(line, prefix)
		if !ok {
			continue
		}
		numbers := make([]int64, n)
		words := strings.NewReader(rest)
		for i := range numbers {
			if _, err := fmt.Fscan(words, &numbers[i]); err != nil {
				return nil, fmt.Errorf("read %s: %w", path, err)
			}
		}
		return numbers, nil
	}
	return nil, fmt.Errorf("%s has no line %q", path, prefix)
}
