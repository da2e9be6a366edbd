"""The table of entrances. An entrance is an address that users or in-cluster clients connect to, such as a URL or a
Service's port. The table says where each entrance leads.

    table = Entrances(Objects(items))
    table.rows()        every entrance, by its key. Equal keys in two tables are the same address
    table.rows_of(item) the rows of one Service, Ingress or route
    table.clients(row)  who gets through the NetworkPolicies

The table is a pure function of objects, as a server returns them. Knows: routes, Services, policies and pods' ports.
Does not know: requests, clocks, why a pod is not ready, what a program answers, an ingress controller's annotations.

Start reading at rows.py. routes.py leads from a URL to a Service, backends.py from there to pods, and policies.py says
who may connect to the pods. Replicas are judged together, and selectors use indexes, so the work is proportional to the
number of objects.
"""
