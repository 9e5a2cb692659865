// Package neterr classifies socket errors in the same way on every operating system. On Windows, constants such as
// syscall.ECONNRESET exist, but sockets return Winsock's codes, which do not match them.
package neterr

import (
	"errors"
	"slices"
	"syscall"
)

// Winsock's error codes. No other system uses these numbers, so they need no build constraint.
const (
	wsaEACCES        syscall.Errno = 10013
	wsaEADDRINUSE    syscall.Errno = 10048
	wsaEADDRNOTAVAIL syscall.Errno = 10049
	wsaECONNABORTED  syscall.Errno = 10053
	wsaECONNRESET    syscall.Errno = 10054
	wsaECONNREFUSED  syscall.Errno = 10061
)

// Refused reports whether a connection failed because nothing listens at the address.
func Refused(err error) bool { return isAny(err, syscall.ECONNREFUSED, wsaECONNREFUSED) }

// Broken reports whether a read or write failed because the peer has reset or closed the connection.
func Broken(err error) bool {
	return isAny(err, syscall.ECONNRESET, syscall.EPIPE, wsaECONNRESET, wsaECONNABORTED)
}

// AddressInUse reports whether listening failed because another socket has the port.
func AddressInUse(err error) bool { return isAny(err, syscall.EADDRINUSE, wsaEADDRINUSE) }

// AddressNotLocal reports whether listening failed because the machine does not have the address.
func AddressNotLocal(err error) bool { return isAny(err, syscall.EADDRNOTAVAIL, wsaEADDRNOTAVAIL) }

// Denied reports whether listening failed because the port is privileged or reserved.
func Denied(err error) bool { return isAny(err, syscall.EACCES, wsaEACCES) }

func isAny(err error, codes ...syscall.Errno) bool {
	return slices.ContainsFunc(codes, func(code syscall.Errno) bool { return errors.Is(err, code) })
}
