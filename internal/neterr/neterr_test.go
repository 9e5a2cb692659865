package neterr

import (
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestUnixAndWinsockCodesHaveExactlyOneClass(t *testing.T) {
	classes := map[string]struct {
		matches func(error) bool
		codes   []syscall.Errno
	}{
		"refused":   {Refused, []syscall.Errno{syscall.ECONNREFUSED, 10061}},
		"broken":    {Broken, []syscall.Errno{syscall.ECONNRESET, syscall.EPIPE, 10053, 10054}},
		"in use":    {AddressInUse, []syscall.Errno{syscall.EADDRINUSE, 10048}},
		"not local": {AddressNotLocal, []syscall.Errno{syscall.EADDRNOTAVAIL, 10049}},
		"denied":    {Denied, []syscall.Errno{syscall.EACCES, 10013}},
	}
	for want, class := range classes {
		for _, code := range class.codes {
			err := &net.OpError{Err: os.NewSyscallError("socket", code)}
			for name, candidate := range classes {
				assert.Equal(t, name == want, candidate.matches(err), "code %d, class %q", code, name)
			}
		}
	}
}
