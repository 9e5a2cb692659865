// Package peers is the registry of connected transaction and resource managers, at this node and at others.
//
// It knows which resources each channel serves, chooses the channel for a phase-two request by Seata's fallback rules,
// and notifies watchers when local channels change.
package peers
