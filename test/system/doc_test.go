// Package system holds the system tests that are too small for a test binary of their own. A file's prefix names its
// subject:
//
//   - elected: nodes that elect an active node on a database or Redis, through restarts, failures and latecomers.
//   - http: transactions over HTTP against real servers, as a service in another language sees them.
//   - lost: Run tells the truth after the coordinator restarts on an empty or older directory.
//   - maintenance: planned restarts and transfers of the leadership fail no order.
//   - receipts: servers on every store compare the receipt in a commit request with the transaction's branches. A
//     receipt lists the work that the initiator of the transaction knows of; see tm/DESIGN.md.
//   - registries: behaviour that all service registries share.
//   - security: the rules that depend on addresses, behind HAProxy; and what operators learn about a store's URL.
package system
