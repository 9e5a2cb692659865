// Package wiretap looks at the bytes of Seata connections.
//
// Its job is to find the frames in a stream of bytes, of which some may be missing; to forward connections and hand
// out what passes.
package wiretap
