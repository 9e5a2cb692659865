package txstack

import (
	"runtime"
	"strings"
)

// Owner remembers the goroutine that began some work, such as a local transaction.
//
// A goroutine's id appears only in a stack trace, and formatting a deep stack is too slow for every transaction. So
// NewOwner starts an idle goroutine, whose stack trace has the id of its creator. Only IsCaller reads that trace.
type Owner struct {
	asked chan struct{}
	id    chan string
	ended <-chan struct{}
}

// NewOwner returns the current goroutine as the owner of some work. The caller must close ended when that work ends.
func NewOwner(ended <-chan struct{}) *Owner {
	o := &Owner{asked: make(chan struct{}), id: make(chan string), ended: ended}
	go o.answer()
	return o
}

func (o *Owner) answer() {
	for {
		select {
		case <-o.asked:
			o.id <- creatorID()
		case <-o.ended:
			return
		}
	}
}

// IsCaller reports whether the current goroutine is the owner. After the work has ended, the result may be false.
func (o *Owner) IsCaller() bool {
	select {
	case o.asked <- struct{}{}:
		return <-o.id == goroutineID()
	case <-o.ended:
		return false
	}
}

// creatorID extracts the number from the line "created by f in goroutine 17" of a short stack's trace.
func creatorID() string {
	trace := make([]byte, 4096)
	length := runtime.Stack(trace, false /* all */)
	_, rest, _ := strings.Cut(string(trace[:length]), " in goroutine ")
	id, _, _ := strings.Cut(rest, "\n")
	return id
}
