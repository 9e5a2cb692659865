// Package grpc is the coordinator's transport for Seata clients that connect over gRPC.
//
// A [Carrier] serves the method SeataService.sendRequest on one HTTP/2 connection. It presents each stream as a
// net.Conn that carries version 1 frames, so package rpc can use a stream like a TCP connection. Such a stream is also
// called a channel. Any other gRPC call gets an error status.
//
// Each message on a stream is a GrpcMessageProto, which has the fields of a frame under different names:
//
//	int32 id = 1; int32 messageType = 2; map<string, string> headMap = 3; bytes body = 4;
//
// The body's codec and compressor are decimal numbers in the head map, under the keys codec-type and compress-type.
//
// The package works directly with HTTP/2 frames instead of using a gRPC library, because Java's Seata client deviates
// from gRPC in two ways. First, its stream begins with response headers and names no method, which no gRPC server would
// accept. (Seata's client and server share the class GrpcEncoder.) Second, it can read a message only if the whole
// message arrives in one DATA frame (GrpcDecoder).
package grpc
