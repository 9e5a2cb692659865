// Package pcap extracts the byte streams of TCP connections from packet captures, such as those of tcpdump, so that the
// qiao command can decode the messages in them. It reads pcap and pcapng files, finds the TCP segments in their
// packets, and reassembles the segments in order. Start with [Read].
package pcap
