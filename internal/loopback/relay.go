package loopback

// RelayPreface is sent by a relay to the coordinator before the client's bytes, so that the client does not count as
// local. A coordinator that does not recognize the preface closes the connection.
const RelayPreface = "qiao-relayed 1\r\n"
