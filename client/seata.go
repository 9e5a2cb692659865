package client

// OnSeata reports whether a connected node is Seata's coordinator. It does not block.
func (b branches) OnSeata() bool {
	l, _, _ := b.c.pool.tryPick(criteria{fits: func(l *link) bool { return !l.isQiao() }})
	return l != nil
}
