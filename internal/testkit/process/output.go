package process

import (
	"bytes"
	"sync"
)

// Output collects what a process prints, or what a node in this process logs. It may be read while it
// is written, and its zero value is ready for use.
type Output struct {
	mu struct {
		sync.Mutex
		text bytes.Buffer
	}
}

func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.text.Write(p)
}

// String returns everything written so far.
func (o *Output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.text.String()
}

// tailBytes is enough to explain a failure.
const tailBytes = 6000

// Tail returns the end of the output.
func (o *Output) Tail() string {
	text := o.String()
	return text[max(0, len(text)-tailBytes):]
}
