package client

import "strings"

// A memberSet has the requests and locks of a task or a goroutine. The zero value is empty.
type memberSet struct {
	// Most sets never have a second member, and so need no map.
	first *taskMember
	// The others are grouped by directory, so that a search skips thousands of keys in one step.
	byDir map[string]map[*taskMember]struct{}
}

func (s *memberSet) isEmpty() bool { return s.first == nil && len(s.byDir) == 0 }

func (s *memberSet) add(m *taskMember) {
	if s.first == nil {
		s.first = m
		return
	}
	if s.byDir == nil {
		s.byDir = map[string]map[*taskMember]struct{}{}
	}
	if s.byDir[m.dir()] == nil {
		s.byDir[m.dir()] = map[*taskMember]struct{}{}
	}
	s.byDir[m.dir()][m] = struct{}{}
}

func (s *memberSet) remove(m *taskMember) {
	if s.first == m {
		s.first = nil
		return
	}
	delete(s.byDir[m.dir()], m)
	if len(s.byDir[m.dir()]) == 0 {
		delete(s.byDir, m.dir())
	}
}

// findRelative returns a member above or below m that matches, or nil. Two locks by path do not
// count, because those of one goroutine may nest.
func (s *memberSet) findRelative(m *taskMember, matches func(*taskMember) bool) *taskMember {
	isMatch := func(other *taskMember) bool {
		areByPath := m.kind == pathMember && other.kind == pathMember
		return !areByPath && (other.isAbove(m) || m.isAbove(other)) && matches(other)
	}
	if s.first != nil && isMatch(s.first) {
		return s.first
	}
	for dir, members := range s.byDir {
		mayBeAbove := dir != m.dir() && strings.HasPrefix(m.path, dir)
		mayBeBelow := len(dir) > len(m.path) && strings.HasPrefix(dir, m.path)
		if !mayBeAbove && !mayBeBelow {
			continue
		}
		for other := range members {
			if isMatch(other) {
				return other
			}
		}
	}
	return nil
}
