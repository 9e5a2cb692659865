package driver

import (
	"net"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga/machine"
)

func TestAResetConnectionOnWindowsIsANetworkError(t *testing.T) {
	const wsaECONNRESET = syscall.Errno(10054)
	var f machine.Failure
	addNetworkClasses(&f, &net.OpError{Op: "read", Err: wsaECONNRESET})
	require.Equal(t, machine.NoAnswer, f.Network)
}
