// Package hessian implements Seata's Hessian serializer, which is codec 22 on the wire. [Append] and [Decode] convert
// the messages of package protocol, using the subset of Hessian 2 that Java's HessianSerializer needs for them. The
// fields of each message are listed in layout.go.
//
// Hessian allows a body to name any class and to nest without limit. This package accepts only the protocol's own
// classes, under either of Seata's two Java package names, and refuses any other body. It supports lists, numbers and
// strings only as far as the fields of those classes need them.
//
// Qiao does not use github.com/apache/dubbo-go-hessian2 (evaluated at v1.13.2), because that library is unsafe for
// untrusted input:
//   - It allocates as many field names as the body declares, so eight bytes of input can request 32 GiB and crash the
//     process.
//   - It does not limit the nesting depth.
//   - It looks up classes in a process-wide registry, to which a service that uses Dubbo adds its own classes.
//
// A null string is decoded as an empty string, and an empty string is encoded as null. Encoded bodies match Java's byte
// for byte, including the two fields that are always null ("handler" and "ctx").
package hessian
