// Package console is the web console: pages that show what the server's transactions do, and
// that carry out what an operator decides.
//
// The gateway serves it at / and /console. The pages in web/ are embedded in the program and load nothing from
// elsewhere. They use only the HTTP API under /api/v2, with the types of server/operator.
//
// The pages are plain HTML, CSS and JavaScript modules, used as they stand. The folder dev has
// what checks and tests them.
package console
