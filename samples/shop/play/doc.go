// Package play runs the whole shop: it starts its services, in Go or in Java as asked, and
// places a few orders (story.go), of which it shows what each global transaction did, or
// thousands while it kills every process (crowd.go).
//
// It observes the shop from outside: the responses, the messages between the services and the coordinator, and at
// the end the tables. Both samples/shop and qiao demo use it.
package play
