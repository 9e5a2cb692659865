package dubboerr_test

import (
	"errors"
	"fmt"
	"net"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	getty "github.com/apache/dubbo-getty"
	"github.com/apache/dubbo-go-hessian2/java_exception"
	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/client/dubbo/internal/dubboerr"
)

func TestOnlyLocalProofCountsAsNotSent(t *testing.T) {
	failed := func(op string) error { return &net.OpError{Op: op, Net: "tcp", Err: errors.New("refused")} }
	for _, err := range []error{
		getty.ErrSessionClosed, errors.New("session not exist"), failed("write"),
		triple_protocol.NewError(triple_protocol.CodeUnavailable, failed("dial")),
	} {
		assert.True(t, dubboerr.NotSent(err), err)
	}
	for _, err := range []error{
		nil, failed("read"), errors.New("maybe the client read timeout"),
		triple_protocol.NewError(triple_protocol.CodeUnavailable, failed("write")),
		triple_protocol.NewWireError(triple_protocol.CodeUnavailable, failed("dial")),
		java_exception.NewRuntimeException("session not exist"),
		fmt.Errorf("the broker may have stored the request: %w", failed("dial")),
		fmt.Errorf("the broker may have stored the request: %w", failed("write")),
	} {
		assert.False(t, dubboerr.NotSent(err), err)
	}
}
