// Package protoconflict lets Connect and dubbo-go run in one process. Both register the message grpc.status.v1.Status,
// which protobuf refuses by default. Go initializes this package first, because its path sorts before protobuf's.
package protoconflict

import "os"

//tidy:init protobuf reads the variable while other packages are initialized
func init() { _ = os.Setenv("GOLANG_PROTOBUF_REGISTRATION_CONFLICT", "ignore") }
