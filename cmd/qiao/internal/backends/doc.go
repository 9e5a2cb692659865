// Package backends opens the store, the registry and the configuration centre that a server's settings name. It is
// separate from server/daemon so that a program which embeds a coordinator need not link all their clients.
package backends
