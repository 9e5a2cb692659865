// Package play runs the whole sample shop. It starts a coordinator, the databases and the four services, each in Go or
// in Java, and then places orders. Both samples/shop and qiao demo use it.
//
// There are two ways to run the shop:
//   - [Run] plays the story, a fixed script of a few orders, and prints the course of each global transaction (play.go
//     and story.go).
//   - [RunCrowd] has many customers place thousands of orders while it kills every process once (crowd.go).
//
// The package observes the shop only from outside. It sees the responses to customers, and the messages between the
// services and the coordinator. At the end it audits the books, which means that it compares the tables with the
// responses (books.go).
package play
