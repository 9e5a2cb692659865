// Package console serves the web console, in which operators inspect the server's transactions and act on them.
//
// The gateway serves the console at / and /console. The pages in web/ are embedded in the program and load nothing from
// other hosts. They use only the HTTP API under /api/v2, with the types of server/operator.
//
// The pages are plain HTML, CSS and JavaScript modules, and need no build step. The directory dev contains the tools
// that check and test them.
package console
