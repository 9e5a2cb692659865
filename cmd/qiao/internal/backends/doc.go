// Package backends opens the store, the service registry and the configuration centre that a server's settings select.
// It is separate from server/daemon so that a program which embeds a coordinator does not have to link the client
// libraries of all backends.
package backends
