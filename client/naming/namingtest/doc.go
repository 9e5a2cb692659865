// Package namingtest is the conformance suite for registries. Use it to test your own implementation of package
// naming's interfaces against a real server.
//
// Describe your registry as a [System], and call [System.Run]. TestMain must call [System.AnnounceIfAsked] first:
//
//	var system = namingtest.System{Start: startServer, Open: openRegistry, Remove: removeNode}
//
//	func TestMain(m *testing.M) {
//		system.AnnounceIfAsked()
//		os.Exit(m.Run())
//	}
//
//	func TestConformance(t *testing.T) { system.Run(t) }
//
// The suite checks what happens when coordinator nodes join, leave, die and share an address. It also kills the
// registry's server, freezes it, and deletes its data. The suite sends signals to processes, so it needs a Unix system.
package namingtest
