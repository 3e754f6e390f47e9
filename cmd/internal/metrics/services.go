package metrics

import (
	"strconv"

	"github.com/lockfs/lockfs/lockd"
)

// Anyone can read the metrics, so services are only counted and never labeled by path.
var (
	services       = gauge("services", "Services in the cluster, by state and by the owner of the service's directory.", "state", "uid")
	serviceMembers = gauge("service_members", "Members of services, by state and by the owner of the service's directory.", "state", "uid")
)

// sendServices includes counts of zero, and always lists root as an owner.
func (g collection) sendServices(h *lockd.Host) {
	all, _ := h.Services(nil)
	byOwner := map[uint32][]lockd.Service{0: nil}
	for _, s := range all {
		byOwner[s.Dir.UID] = append(byOwner[s.Dir.UID], s)
	}
	for uid, owned := range byOwner {
		g.sendServicesOf(strconv.FormatUint(uint64(uid), 10), owned)
	}
}

func (g collection) sendServicesOf(uid string, owned []lockd.Service) {
	serviceCounts := map[lockd.ServiceState]uint64{}
	memberCounts := map[lockd.MemberState]uint64{}
	for _, s := range owned {
		serviceCounts[s.State]++
		for _, m := range s.Members {
			memberCounts[m.State]++
		}
	}
	for _, state := range lockd.ServiceStates {
		g.sendCount(services, serviceCounts[state], string(state), uid)
	}
	for _, state := range lockd.MemberStates {
		g.sendCount(serviceMembers, memberCounts[state], string(state), uid)
	}
}
