"""knarr's local volumes, with their bin, backups, restores and moves. Imports go downwards in this list.

    commands/        `knarr volume`: creates tasks, and follows them
    master/          the tasks, and the schedule of backups
    node/            what the agent runs for them: reports, the upkeep of the bin, and the tasks' jobs
    disk/            the directories, records and holds on a node's disk
    bin_forecast.py  asks the nodes whether their bins would keep a claim's data
    conventions/     the annotations and ConfigMaps that all parts read

The provisioner is a controller: controllers/storage/local_path.py. agent/volumes/ mounts volumes of every type.
"""
