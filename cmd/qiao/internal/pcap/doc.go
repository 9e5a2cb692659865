// Package pcap takes the bytes of TCP connections out of captured packets.
//
// Its job is to read pcap and pcapng files, find TCP in their packets, put its segments in order.
package pcap
