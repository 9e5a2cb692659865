// Package frame encodes and decodes the frames that carry messages on a Seata TCP connection. Package rpc reads and
// writes connections with it. Start with [Frame], [Append] and [Decode].
//
// A frame consists of a header, an optional head map of string pairs, and a body that this package does not interpret.
// Frame versions 0, 1 and 2 are supported. Input that is damaged or belongs to another protocol is rejected before any
// memory is allocated for it.
//
// All numbers are big endian. Versions 1 and 2 have this layout:
//
//	offset  bytes
//	0       2      magic 0xdada
//	2       1      version
//	3       4      length of the whole frame
//	7       2      length of header and head map: 16 + n
//	9       1      message type: request, response, heartbeat
//	10      1      codec of the body
//	11      1      compressor of the body
//	12      4      request id
//	16      n      head map: key, value, ...; each a 2-byte length and UTF-8
//	16+n    ...    body; a heartbeat has none
//
// Version 0 has the following layout. Seata implements it in MessageCodecHandler up to release 0.6, and in
// ProtocolEncoderV0 in later releases.
//
//	0       2      magic 0xdada
//	2       2      flags, below 0x100: 0x80 request, 0x40 one-way, 0x20 heartbeat,
//	               0x10 codec seata, else hessian
//	4       2      codec seata: the message's type code; hessian: length of the body
//	6       8      request id
//	14      ...    body; with the codec seata, its length is not transmitted
package frame
