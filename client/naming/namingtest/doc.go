// Package namingtest is the conformance suite of registries.
//
// Describe your registry as a [System] and call [Run]. TestMain must first call [AnnounceIfAsked]. The suite checks
// what happens when coordinators come, leave, die and share an address, and when the registry itself is killed,
// hangs or loses its data. It sends signals to processes, so it needs a Unix system.
package namingtest
