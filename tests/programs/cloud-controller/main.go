// The node controller and the service controller of k8s.io/cloud-provider, for a cloud that exists only in memory.
// usage: cloud-controller KUBECONFIG INTERNAL-IP
package main

import (
	"context"
	"os"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/cloud-provider/controllers/node"
	"k8s.io/cloud-provider/controllers/service"
	"k8s.io/cloud-provider/fake"
	"k8s.io/component-base/featuregate"
	"k8s.io/component-base/metrics/prometheus/controllers"
	"k8s.io/utils/net"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	client := kubernetes.NewForConfigOrDie(must(clientcmd.BuildConfigFromFlags("", os.Args[1])))
	cloud := &fake.Cloud{
		EnableInstancesV2: true,
		ExternalIP:        net.ParseIPSloppy("203.0.113.80"),
		Addresses: []v1.NodeAddress{
			{Type: v1.NodeInternalIP, Address: "198.51.100.7"}, // The node's provided address must rule this one out.
			{Type: v1.NodeInternalIP, Address: os.Args[2]},
			{Type: v1.NodeExternalIP, Address: "203.0.113.7"},
			{Type: v1.NodeHostName, Address: "vm-7.cloud.example"},
		},
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	core := factory.Core().V1()
	nodes := must(node.NewCloudNodeController(core.Nodes(), client, cloud, time.Hour, 1, 1))
	services := must(service.New(cloud, client, core.Services(), core.Nodes(), "test", featuregate.NewFeatureGate()))
	ctx, metrics := context.Background(), controllers.NewControllerManagerMetrics("cloud-controller")
	factory.Start(ctx.Done())
	go nodes.RunWithContext(ctx, metrics)
	services.Run(ctx, 1, metrics)
}
