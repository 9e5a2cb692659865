// Package loopback distinguishes clients on this machine from remote clients whose connections arrive through a local
// proxy, such as a service mesh sidecar. Both have a loopback address.
package loopback

import "net/netip"

// Istio's sidecar connects from these addresses.
var istio4, istio6 = netip.MustParseAddr("127.0.0.6"), netip.MustParseAddr("::6")

// Proxied reports whether peer is the address of a proxy on this machine, and so says nothing about where the client
// is. If distrust is true, every loopback address counts as a proxy.
func Proxied(peer netip.Addr, distrust bool) bool {
	peer = peer.Unmap().WithZone("")
	return peer == istio4 || peer == istio6 || (distrust && peer.IsLoopback())
}
