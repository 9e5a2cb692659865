// Package relay stands between clients and a coordinator and sees every message.
//
// Its job is to carry the frames of Seata's protocol both ways, on an address that stays while the coordinator's
// changes, and act on a chosen message: before it arrives, after it, or instead of it.
package relay
