// Package daemon runs a complete coordinator.
//
// [Run] starts the parts of a server on one port, and stops them in reverse order. Stores and registries come in
// through [Parts], so a program links only those that it needs.
package daemon
