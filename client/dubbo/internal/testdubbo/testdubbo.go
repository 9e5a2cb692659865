// Package testdubbo keeps dubbo-go's heartbeats and log out of the tests of this module.
package testdubbo

import (
	"dubbo.apache.org/dubbo-go/v3/remoting/getty"
	transport "github.com/apache/dubbo-getty"
	"github.com/dubbogo/gost/log/logger"
)

// heartbeat is the period of either end, longer than any test and just below the longest that
// dubbo-go accepts. The answer to a heartbeat and that to a call write one field without a
// lock, which the race detector reports.
const heartbeat = "14m"

// readTimeout is how often an idle connection wakes. dubbo-go ends connections only with the process, and by default
// opens 16 for each client and wakes each every second. That takes all the processor time that a test gets on a busy machine.
const readTimeout = "1m"

// Prepare is called before the first server of a process.
func Prepare() {
	logger.SetLoggerLevel("fatal")
	if err := transport.SetLoggerLevel(transport.LoggerLevelFatal); err != nil {
		panic(err)
	}
	server := getty.GetDefaultServerConfig()
	server.HeartbeatPeriod, server.GettySessionParam.TcpReadTimeout = heartbeat, readTimeout
	getty.SetServerConfig(*server)
	client := getty.GetDefaultClientConfig()
	client.HeartbeatPeriod, client.GettySessionParam.TcpReadTimeout = heartbeat, readTimeout
	client.ConnectionNum = 2
	getty.SetClientConf(*client)
}
