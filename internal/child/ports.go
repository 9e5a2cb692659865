package child

import (
	"net/netip"
	"sync"
)

// Ports reserves TCP ports for programs that start later, or that are killed and restarted. On Linux, the kernel does
// not assign a reserved port to any other socket until Release. The zero value is ready to use, and is safe for
// concurrent use.
type Ports struct {
	mu       sync.Mutex
	releases []func()
}

// Free reserves an unused port on host and returns it as host:port.
func (p *Ports) Free(host string) (address string, err error) {
	return p.hold(host, 0)
}

func (p *Ports) hold(host string, port int) (address string, err error) {
	address, release, err := hold(host, port)
	if err != nil {
		return "", err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.releases = append(p.releases, release)
	return address, nil
}

// Pair is like Free, but also reserves the port that is higher by offset, for a server that listens on both.
func (p *Ports) Pair(host string, offset int) (address string, err error) {
	const attempts = 100
	for range attempts {
		address, err = p.Free(host)
		if err != nil {
			return "", err
		}
		port := int(netip.MustParseAddrPort(address).Port())
		_, err = p.hold(host, port+offset)
		if err == nil {
			return address, nil
		}
	}
	return "", err
}

// Release releases all reserved ports. More ports may be reserved afterwards.
func (p *Ports) Release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, release := range p.releases {
		release()
	}
	p.releases = nil
}
