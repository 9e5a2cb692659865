// Package wiretap extracts the frames of Seata's protocol from network traffic, for debugging.
//
// [Stream] splits a byte stream into frames, and can recover if some bytes are missing. [Proxy] forwards TCP
// connections and reports each frame that passes through.
package wiretap
