"""Controllers that provision, bind, attach and protect volumes."""
